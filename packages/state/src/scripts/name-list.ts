/** A set of key names. Most scripts use one or two, which are compared directly; larger sets use a hash set. */
import { type Database, type KeyName, keyText } from "../common/keys.ts";
import { compareBytes } from "../common/store-key.ts";

const comparedMax = 8;

export class NameList {
  readonly #names: KeyName[] = [];
  #texts: Set<string> | undefined;

  /** Adds a name. Returns false if it was already there. `key` is not copied. */
  add(database: Database, key: Uint8Array): boolean {
    if (this.has(database, key)) return false;
    this.#names.push({ database, key });
    if (this.#texts !== undefined) this.#texts.add(keyText(database, key));
    else if (this.#names.length > comparedMax) {
      this.#texts = new Set(this.#names.map((name) => keyText(name.database, name.key)));
    }
    return true;
  }

  has(database: Database, key: Uint8Array): boolean {
    if (this.#texts !== undefined) return this.#texts.has(keyText(database, key));
    return this.#names.some((name) => name.database === database && compareBytes(name.key, key) === 0);
  }
}
