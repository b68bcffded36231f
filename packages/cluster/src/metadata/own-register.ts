/** Reads and writes the JSON registers of a node's own metadata file, which no other process may change. */
import { QuipuError } from "@quipu/core";
import type { MetadataStore } from "@quipu/log";

export class OwnRegister<Value> {
  readonly #file: MetadataStore;
  readonly #key: string;
  readonly #isValid: (value: Partial<Value>) => boolean;
  #version = 0;
  /** The value that was last loaded or stored. */
  protected value: Value | undefined;

  constructor(file: MetadataStore, key: string, isValid: (value: Partial<Value>) => boolean) {
    this.#file = file;
    this.#key = key;
    this.#isValid = isValid;
  }

  /** Loads the value. Resolves to undefined if the file has none, and rejects with STORE_CORRUPT if it is invalid. */
  async load(): Promise<Value | undefined> {
    const stored = await this.#file.get(this.#key);
    if (stored === undefined) return undefined;
    this.#version = stored.version;
    this.value = decodeOwnRegister(this.#key, stored.value, this.#isValid);
    return this.value;
  }

  /** Stores the value. It is durable when the promise resolves. */
  async store(value: Value): Promise<void> {
    const bytes = new TextEncoder().encode(JSON.stringify(value));
    if (!(await this.#file.compareAndSet(this.#key, this.#version, bytes))) {
      throw new QuipuError("DATA_DIRECTORY_IN_USE", `another process changed the register ${this.#key}`);
    }
    this.#version += 1;
    this.value = value;
  }
}

/** Decodes the register `key`. Throws STORE_CORRUPT if it is not a JSON object that `isValid` accepts. */
export function decodeOwnRegister<Value>(
  key: string,
  bytes: Uint8Array,
  isValid: (value: Partial<Value>) => boolean,
): Value {
  let value: unknown;
  try {
    value = JSON.parse(new TextDecoder("utf8", { fatal: true }).decode(bytes));
  } catch (cause) {
    throw new QuipuError("STORE_CORRUPT", `the register ${key} of this node does not decode`, { cause });
  }
  if (typeof value === "object" && value !== null && isValid(value)) return value as Value;
  throw new QuipuError("STORE_CORRUPT", `the register ${key} of this node is invalid`);
}
