/**
 * Distinguishes the entries that FLUSHDB has deleted from later ones, without visiting each of them
 * (docs/design/state-machine.md#flush). The deleted ones stay in the table as departed entries, until the replica has
 * swept them (storage/copied-entries.ts).
 */
import { Uint8Column } from "./columns.ts";

/** The methods of the counter table that this module uses. */
interface Entries {
  database(id: number): number;
  /** False for tombstones and free ids. */
  hasContent(id: number): boolean;
}

export class FlushedDatabases {
  readonly #entries: Entries;
  /** By database, if it was flushed: 1 for each entry that was created since. */
  readonly #created: (Uint8Column | undefined)[] = [];

  constructor(entries: Entries) {
    this.#entries = entries;
  }

  /** Marks all present entries of the database as deleted. */
  add(database: number): void {
    while (this.#created.length <= database) this.#created.push(undefined);
    this.#created[database] = new Uint8Column();
  }

  noteCreated(id: number, database: number): void {
    this.#created[database]?.ensure(id);
    this.#created[database]?.set(id, 1);
  }

  /** True if the entry was deleted, and is still in the table. */
  has(id: number): boolean {
    return this.#entries.hasContent(id) && this.#created[this.#entries.database(id)]?.get(id) === 0;
  }
}
