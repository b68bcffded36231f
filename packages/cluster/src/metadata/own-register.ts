/** Reads and writes the JSON registers of a node's own metadata file, which no other process may change. */
import { QuipuError, Serial } from "@quipu/core";
import type { MetadataStore } from "@quipu/log";

export class OwnRegister<Value> {
  readonly #file: MetadataStore;
  readonly #key: string;
  readonly #isValid: (value: Partial<Value>) => boolean;
  #version = 0;
  readonly #writes = new Serial();
  /** The value that was last loaded or stored. */
  value: Value | undefined;

  constructor(file: MetadataStore, key: string, isValid: (value: Partial<Value>) => boolean) {
    this.#file = file;
    this.#key = key;
    this.#isValid = isValid;
  }

  /**
   * Loads the value; call it before the first write. Resolves to undefined if the file has none, and rejects with
   * STORE_CORRUPT if it is invalid.
   */
  async load(): Promise<Value | undefined> {
    const stored = await this.#file.get(this.#key);
    if (stored === undefined) return undefined;
    this.#version = stored.version;
    let value: unknown;
    try {
      value = JSON.parse(new TextDecoder("utf8", { fatal: true }).decode(stored.value));
    } catch (cause) {
      throw new QuipuError("STORE_CORRUPT", `this node's register ${this.#key} cannot be decoded`, { cause });
    }
    if (typeof value === "object" && value !== null && this.#isValid(value)) return (this.value = value as Value);
    throw new QuipuError("STORE_CORRUPT", `this node's register ${this.#key} is invalid`);
  }

  /** Stores the value. It is durable when the promise resolves. Rejects with DISK_FULL if there is no room. */
  store(value: Value): Promise<void> {
    return this.update(() => value);
  }

  /** Like {@link store}, but computes the value once earlier writes have ended. An unchanged value is not written. */
  update(step: (present: Value | undefined) => Value): Promise<void> {
    return this.#writes.run(async () => {
      const value = step(this.value);
      const text = JSON.stringify(value);
      if (text === JSON.stringify(this.value)) return;
      if (!(await this.#file.compareAndSet(this.#key, this.#version, new TextEncoder().encode(text)))) {
        throw new QuipuError("DATA_DIRECTORY_IN_USE", `another process changed the register ${this.#key}`);
      }
      this.#version += 1;
      this.value = value;
    });
  }
}
