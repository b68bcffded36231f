/**
 * An index from a key to the readers that want its events. The cost of a lookup depends on the number of distinct
 * prefix lengths, not on the number of readers.
 */
import type { EventQuery } from "./event.ts";
import type { EventReader } from "./event-reader.ts";

type Readers = Map<string, Set<EventReader>>;

export class Interest {
  readonly #ofKeys: Readers = new Map();
  readonly #ofPrefixes: Readers = new Map();
  /** The distinct lengths of the names in `#ofPrefixes`. */
  #lengths: readonly number[] = [];

  add(reader: EventReader): void {
    const readers = this.#readersFor(reader.query);
    const name = nameOf(reader.query.database, reader.query.key);
    const present = readers.get(name);
    if (present === undefined) readers.set(name, new Set([reader]));
    else present.add(reader);
    this.#noteLengths();
  }

  delete(reader: EventReader): void {
    const readers = this.#readersFor(reader.query);
    const name = nameOf(reader.query.database, reader.query.key);
    const present = readers.get(name);
    present?.delete(reader);
    if (present?.size === 0) readers.delete(name);
    this.#noteLengths();
  }

  has(database: number, key: Uint8Array): boolean {
    const name = nameOf(database, key);
    return this.#ofKeys.has(name) || this.#lengths.some((length) => this.#ofPrefixes.has(name.slice(0, length)));
  }

  of(database: number, key: Uint8Array): readonly EventReader[] {
    const name = nameOf(database, key);
    const sets = [this.#ofKeys.get(name)];
    for (const length of this.#lengths) {
      if (length <= name.length) sets.push(this.#ofPrefixes.get(name.slice(0, length)));
    }
    return sets.flatMap((readers) => (readers === undefined ? [] : [...readers]));
  }

  #readersFor({ isPrefix }: EventQuery): Readers {
    return isPrefix ? this.#ofPrefixes : this.#ofKeys;
  }

  #noteLengths(): void {
    this.#lengths = [...new Set([...this.#ofPrefixes.keys()].map((name) => name.length))];
  }
}

function nameOf(database: number, key: Uint8Array): string {
  let name = String.fromCharCode(database);
  for (const byte of key) name += String.fromCharCode(byte);
  return name;
}
