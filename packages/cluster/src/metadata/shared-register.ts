/** Reads and changes a register that nodes share, in the metadata group or in a datastore, as a typed value, which is stored as JSON. */
import { isVersionError, QuipuError } from "@quipu/core";
import type { MetadataStore, Register } from "@quipu/log";
import { attemptsMax, isSame, metadataFull } from "./transaction.ts";

/** Converts the JSON form of a value. A zod schema is such a format. */
interface RegisterFormat<Value> {
  /** Throws if `json` is invalid. VERSION_TOO_OLD and VERSION_TOO_NEW reach the reader unchanged. */
  parse(json: unknown): Value;
}

/** A typed register that no invariant ties to others. Its members throw LOG_CORRUPT if the stored value does not decode. */
export class SharedRegister<Value> {
  readonly #metadata: MetadataStore;
  readonly #key: string;
  readonly #format: RegisterFormat<Value>;

  constructor(metadata: MetadataStore, key: string, format: RegisterFormat<Value>) {
    this.#metadata = metadata;
    this.#key = key;
    this.#format = format;
  }

  /** This node's copy of the value, which may be stale. It is the same object until the register changes. */
  get known(): Value | undefined {
    return decodeRegister(this.#key, this.#metadata.known?.(this.#key), this.#format);
  }

  /** Reads the current value, through a quorum. */
  async get(): Promise<Value | undefined> {
    return decodeRegister(this.#key, await this.#metadata.get(this.#key), this.#format);
  }

  /**
   * Changes the value by compare-and-set, and resolves to the result. `step` gets the current value, and returns it or
   * undefined if there is nothing to do. It may be called several times, also with its own result. Rejects with the
   * metadata store's error if there is no quorum, and with VALUE_TOO_LARGE if the store is full.
   */
  async change<Next extends Value | undefined>(step: (present: Value | undefined) => Next): Promise<Next> {
    for (let [attempt, tried] = [0, -1]; attempt < attemptsMax; attempt++) {
      const stored = await this.#metadata.get(this.#key);
      const version = stored?.version ?? 0;
      // No other node was first, so the store has refused the size.
      if (version === tried) throw metadataFull();
      tried = version;
      const present = decodeRegister(this.#key, stored, this.#format);
      const next = step(present);
      if (next === undefined || next === present) return next;
      const value = encodeRegister(this.#key, next, this.#format);
      if (isSame(value, stored?.value) || (await this.#metadata.compareAndSet(this.#key, version, value))) return next;
    }
    throw new QuipuError(
      "OVERLOADED",
      `the register ${this.#key} was not changed: too many nodes are changing it; retry`,
    );
  }

  /** Stores `value` unless the register has one. It needs no quorum if this node knows that it has. */
  async initialize(value: Value | undefined): Promise<void> {
    if (value !== undefined && this.known === undefined) await this.change((present) => present ?? value);
  }
}

const decoded = new WeakMap<Register, unknown>();

/** Returns the value of a register, as the same object at every call. Throws LOG_CORRUPT if it does not decode. */
export function decodeRegister<Value>(
  key: string,
  stored: Register | undefined,
  format: RegisterFormat<Value>,
): Value | undefined {
  if (stored === undefined) return undefined;
  // A register is only ever read in one format.
  const known = decoded.get(stored) as Value | undefined;
  if (known !== undefined) return known;
  try {
    const value = format.parse(JSON.parse(new TextDecoder("utf8", { fatal: true }).decode(stored.value)));
    decoded.set(stored, value);
    return value;
  } catch (cause) {
    if (isVersionError(cause)) throw cause;
    throw new QuipuError("LOG_CORRUPT", `the register ${key} cannot be decoded`, { cause });
  }
}

/**
 * Returns the bytes of a value's JSON form. Throws INVALID_ARGUMENT if they would not decode: every node would then
 * fail, and nobody could replace them.
 */
export function encodeRegister(key: string, json: unknown, format: RegisterFormat<unknown>): Uint8Array {
  const text = JSON.stringify(json);
  try {
    format.parse(JSON.parse(text));
  } catch (cause) {
    throw new QuipuError("INVALID_ARGUMENT", `the register ${key} was not changed: the new value is invalid`, {
      cause,
    });
  }
  return new TextEncoder().encode(text);
}
