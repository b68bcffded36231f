/** Reads and changes a register that nodes share, in the metadata group or in an external service, as a typed value, which is stored as JSON. */
import { QuipuError } from "@quipu/core";
import type { MetadataStore, Register } from "@quipu/log";

/** Converts between a value and its JSON form. A zod schema is such a format. */
export interface RegisterFormat<Value> {
  /** Throws if `json` is invalid. */
  parse(json: unknown): Value;
  /** Absent if the value is stored as it is. */
  toJson?(value: Value): unknown;
}

/** The limit on compare-and-set attempts while other nodes also change the register. One node succeeds in each. */
const attemptsMax = 100;

/** A typed register. All of its members throw LOG_CORRUPT if the stored value does not decode. */
export class SharedRegister<Value> {
  readonly #metadata: MetadataStore;
  readonly #key: string;
  readonly #format: RegisterFormat<Value>;
  #decoded: { readonly stored: Register; readonly value: Value } | undefined;

  constructor(metadata: MetadataStore, key: string, format: RegisterFormat<Value>) {
    this.#metadata = metadata;
    this.#key = key;
    this.#format = format;
  }

  /** This node's copy of the value, which may be stale. It is the same object until the register changes. */
  get known(): Value | undefined {
    return this.#decode(this.#metadata.known?.(this.#key));
  }

  /** Reads the current value, through a quorum. */
  async get(): Promise<Value | undefined> {
    return this.#decode(await this.#metadata.get(this.#key));
  }

  /**
   * Changes the value by compare-and-set, and resolves to the result. `step` gets the current value, and returns it or
   * undefined if there is nothing to do. It may be called several times, also with its own result. Rejects with the
   * metadata store's error if there is no quorum, and with VALUE_TOO_LARGE if the store is full.
   */
  async change<Next extends Value | undefined>(step: (present: Value | undefined) => Next): Promise<Next> {
    const unchanged = `the register ${this.#key} was not changed`;
    for (let [attempt, tried] = [0, -1]; attempt < attemptsMax; attempt++) {
      const stored = await this.#metadata.get(this.#key);
      const version = stored?.version ?? 0;
      // No other node was first, so the store has refused the size.
      if (version === tried) throw new QuipuError("VALUE_TOO_LARGE", `${unchanged}: the cluster's metadata is full`);
      tried = version;
      const present = this.#decode(stored);
      const next = step(present);
      if (next === undefined || next === present) return next;
      const text = JSON.stringify(this.#format.toJson?.(next) ?? next);
      if (text === new TextDecoder().decode(stored?.value)) return next;
      try {
        // A value that does not decode would make every node fail, and nobody could replace it.
        this.#format.parse(JSON.parse(text));
      } catch (cause) {
        throw new QuipuError("INVALID_ARGUMENT", `${unchanged}: the new value is invalid`, { cause });
      }
      if (await this.#metadata.compareAndSet(this.#key, version, new TextEncoder().encode(text))) return next;
    }
    throw new QuipuError("OVERLOADED", `${unchanged}: too many nodes change it at once; retry`);
  }

  /** Stores `value` unless the register has one. It needs no quorum if this node knows that it has. */
  async initialize(value: Value | undefined): Promise<void> {
    if (value !== undefined && this.known === undefined) await this.change((present) => present ?? value);
  }

  #decode(stored: Register | undefined): Value | undefined {
    if (stored === undefined) return undefined;
    if (this.#decoded?.stored === stored) return this.#decoded.value;
    try {
      const value = this.#format.parse(JSON.parse(new TextDecoder("utf8", { fatal: true }).decode(stored.value)));
      this.#decoded = { stored, value };
      return value;
    } catch (cause) {
      throw new QuipuError("LOG_CORRUPT", `the register ${this.#key} does not decode`, { cause });
    }
  }
}
