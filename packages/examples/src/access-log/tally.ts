/** An independent count in a plain map, to compare with the counters in Quipu, and the names of these counters. */
import { type Hit, type HitField, hitFields } from "./parser.ts";

/** Name of a counter, for example `hits:path:/index.html`. */
export function counterKey(prefix: string, field: HitField, value: string): string {
  return `${prefix}${field}:${value}`;
}

export class Tally {
  readonly #counts = new Map<string, bigint>();
  readonly #prefix: string;
  readonly #fields: readonly HitField[];

  constructor(prefix: string, fields: readonly HitField[] = hitFields) {
    this.#prefix = prefix;
    this.#fields = fields;
  }

  add(hit: Hit): void {
    for (const field of this.#fields) {
      const key = counterKey(this.#prefix, field, hit[field]);
      this.#counts.set(key, (this.#counts.get(key) ?? 0n) + 1n);
    }
  }

  get counts(): ReadonlyMap<string, bigint> {
    return this.#counts;
  }

  /** Returns the most frequent values of one field; equal counts are sorted by name. */
  top(field: HitField, length: number): readonly (readonly [string, bigint])[] {
    const start = counterKey(this.#prefix, field, "");
    return [...this.#counts]
      .filter(([key]) => key.startsWith(start))
      .map(([key, count]): readonly [string, bigint] => [key.slice(start.length), count])
      .sort(([leftKey, left], [rightKey, right]) => Number(right - left) || (leftKey < rightKey ? -1 : 1))
      .slice(0, length);
  }
}

export interface Difference {
  readonly key: string;
  readonly expected: bigint;
  readonly found: bigint | null;
}
