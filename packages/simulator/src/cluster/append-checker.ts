/**
 * Checks that no record is in the log more often than it was appended. A replica ignores duplicates, so without this
 * check nothing would notice a log that stores an append twice, or stores one that it has refused.
 */
import { check } from "../failure.ts";

interface Count {
  /** The number of appends of the record that were not definitely refused. */
  calls: number;
  readonly positions: Set<number>;
}

const text = new TextDecoder("latin1");

export class AppendChecker {
  /** The counts, keyed by the record's bytes, which include its id. */
  readonly #counts: Map<string, Count> = new Map();

  called(records: readonly Uint8Array[]): void {
    for (const record of records) this.#of(record).calls += 1;
  }

  /** Records that an append of `records` failed with a definite error. */
  refused(records: readonly Uint8Array[]): void {
    for (const record of records) {
      const count = this.#of(record);
      count.calls -= 1;
      this.#check(count);
    }
  }

  stands(position: number, record: Uint8Array): void {
    const count = this.#of(record);
    count.positions.add(position);
    this.#check(count);
  }

  #of(record: Uint8Array): Count {
    const key = text.decode(record);
    let count = this.#counts.get(key);
    if (count === undefined) this.#counts.set(key, (count = { calls: 0, positions: new Set() }));
    return count;
  }

  #check({ calls, positions }: Count): void {
    check(
      positions.size <= calls,
      "applied-too-often",
      () => `a record stands at ${[...positions].join()}; it was appended ${calls} times and not surely refused`,
    );
  }
}
