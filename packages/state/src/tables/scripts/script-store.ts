/**
 * The scripts that EVALSHA can run, by the SHA-1 hash of their text. They belong to the state of every shard, so a client that has loaded
 * a script can rely on it after a restart, a failover, a split or a restore.
 */
import { type ByteReader, type ByteWriter, DecodeError } from "@quipu/core";
import { readUserName, writeUserName } from "../../common/codec-fields.ts";
import type { HashSum } from "../../common/hash.ts";
import type { Database } from "../../common/keys.ts";
import type { OutcomeValue } from "../../common/outcome.ts";
import { isWithinShare, OwnerUsage } from "../../common/owners.ts";
import { makeStoreKey, storeKeyHeadBytes } from "../../common/store-key.ts";
import { bytesTie, type EntryKind, KeptEntries } from "../../storage/kept-entries.ts";
import type { StateTable } from "../../storage/state-table.ts";

/** A longer script takes too long to parse. */
export const scriptBytesMax: number = 64 * 1024;
/** An application has some dozens. */
const scriptsMax = 10_000;
const allScriptsBytesMax: number = 16 * 1024 * 1024;

/** First byte of its keys in the store. */
const prefix = 0x65; // e

export const hashBytes = 20;

/** What is asked of a script: EVAL and its relatives. */
export interface ScriptCall {
  readonly database: Database;
  readonly keys: readonly Uint8Array[];
  readonly args: readonly Uint8Array[];
  /** SHA-1 of the text. */
  readonly hash: Uint8Array;
  /** Null: the shard has to know it. A text that comes with a call is not stored. */
  readonly source: Uint8Array | null;
}

/** Runs scripts: see script-runner.ts. `nowMs`: only reads, at this time. */
export interface ScriptRunner {
  run(call: ScriptCall): OutcomeValue;
  read(call: ScriptCall, bytesMax: number, nowMs: number): OutcomeValue;
  /** The error if the text cannot be compiled or has another hash; otherwise undefined. */
  check(hash: Uint8Array, source: Uint8Array): OutcomeValue | undefined;
  /** About the most steps that the script has taken lately on this replica. Undefined: it has not run here, or long ago. */
  stepsOf(hash: Uint8Array): number | undefined;
}

interface Script {
  readonly hash: Uint8Array;
  readonly source: Uint8Array;
  /** The user who has loaded it first. All users can run it. */
  readonly owner: string | undefined;
}

const kind: EntryKind<Script> = {
  storeKey({ hash }) {
    const key = makeStoreKey(prefix, 0, 0, hashBytes);
    key.set(hash, storeKeyHeadBytes);
    return key;
  },
  storeKeyTie: (script) => bytesTie(kind.storeKey(script)),
  encode(writer, { source, owner }) {
    writer.bytesWithLength(source);
    if (owner !== undefined) writeUserName(writer, owner);
  },
};

export class ScriptStore implements StateTable {
  readonly prefix: number = prefix;
  readonly entries: KeptEntries<Script>;
  readonly #ids = new Map<string, number>();
  readonly owned: OwnerUsage = new OwnerUsage();
  #bytes = 0;
  /** The machine sets it, because it needs all operations. */
  runner: ScriptRunner | undefined;

  constructor(writer: ByteWriter, sum: HashSum) {
    this.entries = new KeptEntries(kind, writer, sum);
  }

  get size(): number {
    return this.#ids.size;
  }

  get(hash: Uint8Array): Uint8Array | undefined {
    const id = this.#ids.get(scriptName(hash));
    return id === undefined ? undefined : this.entries.item(id).source;
  }

  /** False: there is no room. */
  keep(hash: Uint8Array, source: Uint8Array, owner?: string): boolean {
    const name = scriptName(hash);
    if (this.#ids.has(name)) return true;
    if (this.#ids.size >= scriptsMax || this.#bytes + source.length > allScriptsBytesMax) return false;
    this.#ids.set(name, this.entries.add({ hash: hash.slice(), source: source.slice(), owner }));
    this.#bytes += source.length;
    this.owned.add(owner, 1, source.length);
    return true;
  }

  /** True if the user has less than its share of the room. */
  hasRoomOf(owner: string | undefined): boolean {
    return (
      isWithinShare(this.owned.countOf(owner), this.#ids.size, scriptsMax) &&
      isWithinShare(this.owned.bytesOf(owner), this.#bytes, allScriptsBytesMax)
    );
  }

  /**
   * Scripts that EVAL has brought get only half of the room: applications that write numbers into the texts of their scripts, instead of
   * arguments, would otherwise leave none for SCRIPT LOAD.
   */
  get hasRoomForEval(): boolean {
    return this.#ids.size < scriptsMax / 2 && this.#bytes < allScriptsBytesMax / 2;
  }

  forgetAll(): void {
    for (const id of this.#ids.values()) {
      const { owner, source } = this.entries.item(id);
      this.owned.add(owner, -1, -source.length);
      this.entries.remove(id);
    }
    this.#ids.clear();
    this.#bytes = 0;
  }

  load(_: number, storeKey: Uint8Array, reader: ByteReader): void {
    const hash = storeKey.subarray(storeKeyHeadBytes);
    const source = reader.bytes();
    const owner = reader.remaining > 0 ? readUserName(reader) : undefined;
    if (hash.length !== hashBytes) throw new DecodeError("not the key of a script");
    if (this.#ids.has(scriptName(hash))) throw new DecodeError("key twice");
    if (!this.keep(hash, source, owner)) throw new DecodeError("more scripts than the limit");
  }
}

/** The hash as the key of a map. Much quicker than {@link hashText}. */
export function scriptName(hash: Uint8Array): string {
  return Reflect.apply(String.fromCharCode, undefined, hash) as string;
}

/** In hexadecimal digits, as clients send it. */
export function hashText(hash: Uint8Array): string {
  let text = "";
  for (const byte of hash) text += (byte >>> 4).toString(16) + (byte & 15).toString(16);
  return text;
}
