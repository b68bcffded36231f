/** The reference metadata store. Nothing survives the process. */
import type { MetadataStore, Register } from "../loglet.ts";

export function memoryMetadataStore(registers: Map<string, Register> = new Map()): MetadataStore {
  return {
    get: (key) => Promise.resolve(registers.get(key)),
    compareAndSet(key, expectedVersion, value): Promise<boolean> {
      if ((registers.get(key)?.version ?? 0) !== expectedVersion) return Promise.resolve(false);
      registers.set(key, { version: expectedVersion + 1, value: value.slice() });
      return Promise.resolve(true);
    },
  };
}
