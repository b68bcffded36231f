/**
 * How often each record was appended, and how often it stands in the log. A replica ignores what it meets a second time, so
 * without this a log that keeps an append twice, or one that it has refused, would go unseen.
 */
import { check } from "../failure.ts";

interface Count {
  /** Calls that were not surely refused. */
  calls: number;
  readonly positions: Set<number>;
}

const text = new TextDecoder("latin1");

export class AppendChecker {
  /** By the record's bytes: its id is among them. */
  readonly #counts: Map<string, Count> = new Map();

  called(records: readonly Uint8Array[]): void {
    for (const record of records) this.#of(record).calls += 1;
  }

  /** Whoever appended them heard that they are surely not in the log. */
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
