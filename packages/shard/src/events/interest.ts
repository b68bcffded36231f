/**
 * An index from a key to the readers that want its events. Readers of the same key or prefix form one audience. A lookup
 * is a binary search among the audiences, so its cost does not depend on the number of readers.
 */
import { stringOfBytes } from "@quipu/core";
import { allDatabases, type EventQuery, isInAllDatabases } from "./event.ts";

/** A reader, or another node that has one. */
export interface Watcher {
  readonly query: EventQuery;
}

/** The readers of one key, or of one prefix. */
export interface Audience {
  readonly name: string;
  readonly watchers: Set<Watcher>;
  /** The audience of the longest prefix of this one's name. It wants all the keys that this one wants. */
  wider: Audience | undefined;
}

export class Interest {
  /** Sorted by name, so that all names with the same prefix directly follow that prefix. */
  readonly #audiences: Audience[] = [];

  get isEmpty(): boolean {
    return this.#audiences.length === 0;
  }

  /** Returns the watcher's audience. */
  add(watcher: Watcher): Audience {
    const name = nameOf(watcher.query);
    const wider = this.#narrowest(name);
    if (wider?.name === name) {
      wider.watchers.add(watcher);
      return wider;
    }
    const audience = { name, watchers: new Set([watcher]), wider };
    const at = this.#countUpTo(name);
    for (const other of this.#audiences.slice(at, this.#countUpTo(name + endOfKey + endOfKey))) {
      if (other.wider === wider) other.wider = audience;
    }
    this.#audiences.splice(at, 0, audience);
    return audience;
  }

  delete(watcher: Watcher): void {
    const at = this.#countUpTo(nameOf(watcher.query)) - 1;
    const audience = this.#audiences[at];
    if (audience?.watchers.delete(watcher) !== true || audience.watchers.size > 0) return;
    this.#audiences.splice(at, 1);
    for (const other of this.#audiences.slice(at, this.#countUpTo(audience.name + endOfKey + endOfKey))) {
      if (other.wider === audience) other.wider = audience.wider;
    }
  }

  /** Returns the narrowest audience that wants the key, if any does. {@link Audience.wider} leads to the others. */
  of(database: number, key: Uint8Array): Audience | undefined {
    return this.#narrowest(nameOf({ database, key, isPrefix: false }));
  }

  /** Returns the narrowest audience that wants all keys of the query. */
  covering(query: EventQuery): Audience | undefined {
    return this.#narrowest(nameOf(query));
  }

  /** Returns the audience with the longest name that `name` begins with. */
  #narrowest(name: string): Audience | undefined {
    // Each prefix of `name` is also a prefix of the last name that is not after it.
    let audience = this.#audiences[this.#countUpTo(name) - 1];
    const near = audience?.name ?? "";
    let common = 0;
    while (common < near.length && near.charCodeAt(common) === name.charCodeAt(common)) common++;
    while (audience !== undefined && audience.name.length > common) audience = audience.wider;
    return audience;
  }

  /** Returns the number of audiences whose names are not after `name`. */
  #countUpTo(name: string): number {
    let [from, to] = [0, this.#audiences.length];
    while (from < to) {
      const middle = (from + to) >>> 1;
      if ((this.#audiences[middle] as Audience).name <= name) from = middle + 1;
      else to = middle;
    }
    return from;
  }

  /** Returns, for each audience that wants some of the items, those items in their order. */
  divide<Item extends Pick<EventQuery, "database" | "key">>(items: readonly Item[]): Map<Audience, Item[]> {
    const divided = new Map<Audience, Item[]>();
    for (const item of items) {
      for (let audience = this.of(item.database, item.key); audience !== undefined; audience = audience.wider) {
        const own = divided.get(audience);
        if (own === undefined) divided.set(audience, [item]);
        else own.push(item);
      }
    }
    return divided;
  }
}

/** A character above all bytes. It ends the name of a whole key, which is then a prefix of no other name. */
const endOfKey = "\u0100";

function nameOf({ database, key, isPrefix }: EventQuery): string {
  // The name of all databases is a prefix of the names in each of them.
  const start = isInAllDatabases(database)
    ? String.fromCharCode(allDatabases, database)
    : String.fromCharCode(database);
  return start + stringOfBytes(key) + (isPrefix ? "" : endOfKey);
}

/** Returns a text that is equal for queries with the same events. */
export function queryName(query: EventQuery): string {
  // Owners share no feed, because it counts towards the share of one.
  return `${query.user?.owner ?? ""} ${query.only} ${query.includesOperations} ${nameOf(query)}`;
}
