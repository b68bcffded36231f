/**
 * Lookups in files of retained entries that are made ahead of time, so that the state machine does not wait for the disk
 * (docs/design/storage.md#reading-ahead). A file never changes, so a result is never out of date.
 */
import { stringOfBytes } from "@quipu/core";
import type { EntryCursor } from "../common/store-entry.ts";
import type { RetainedKey } from "./retained-entry.ts";

/** The lookups of one file. They return the entry with the key, ended or not, and fail if the file is damaged. */
export interface KeyedFile {
  find(key: Uint8Array): Promise<EntryCursor | undefined>;
  /** Blocks the thread. */
  findNow(key: Uint8Array): EntryCursor | undefined;
  /** Returns the size of the block in which the key would be. */
  blockBytesOf(key: Uint8Array): number;
}

/** What a file has answered. */
interface LookupResult {
  entry?: EntryCursor | undefined;
  error?: Error;
  isKnown: boolean;
}

export class Lookups {
  readonly #results = new Map<KeyedFile, Map<string, LookupResult>>();
  readonly #inProgress: Promise<void>[] = [];
  /** The size of the blocks of all lookups that were started. Their results take no more memory than that. */
  bytes = 0;
  /** The error of the first lookup that has failed. */
  error: Error | undefined;

  /** Starts a lookup, unless it was started before. */
  start(file: KeyedFile, { bytes, length }: RetainedKey): void {
    const key = bytes.slice(0, length);
    const [text, results] = [stringOfBytes(key), this.#results.get(file) ?? new Map<string, LookupResult>()];
    if (results.has(text)) return;
    const result: LookupResult = { isKnown: false };
    this.#results.set(file, results.set(text, result));
    this.bytes += file.blockBytesOf(key);
    const found = (entry: EntryCursor | undefined): void => void Object.assign(result, { entry, isKnown: true });
    const failed = (error: Error): void => {
      this.error ??= error;
      Object.assign(result, { error, isKnown: true });
    };
    this.#inProgress.push(file.find(key).then(found, failed));
  }

  /** Resolves when the lookups since the last call have ended, and never rejects. Undefined if none was started. */
  started(): Promise<unknown> | undefined {
    return this.#inProgress.length === 0 ? undefined : Promise.all(this.#inProgress.splice(0));
  }

  /** Returns the result of a lookup that has ended. */
  resultOf(file: KeyedFile, { bytes, length }: RetainedKey): LookupResult | undefined {
    const result = this.#results.get(file)?.get(stringOfBytes(bytes.subarray(0, length)));
    return result?.isKnown === true ? result : undefined;
  }
}
