/** A naive model of one shard: its values, and the reservations of each transaction. */
import { must } from "./rule.ts";

export interface Planned {
  readonly type: "add" | "set" | "expiring" | "get";
  readonly key: string;
  readonly amount: number;
}

export interface Entry {
  readonly value: number;
  readonly expiresAtMs: number;
}

export type Entries = ReadonlyMap<string, Entry | undefined>;

interface Reserved {
  /** Adds, where nothing else was asked of the key. */
  readonly adds: ReadonlyMap<string, readonly number[]>;
  /** Everything else, as it is to be. */
  readonly images: Entries;
  readonly before: Entries;
}

const keys = ["a", "b", "c"];
/** The bounds of key a. */
const [lowest, highest] = [0, 10];

const total = (amounts: readonly number[]): number => amounts.reduce((left, right) => left + right, 0);

export class ShardPicture {
  readonly #entries = new Map<string, Entry>();
  readonly #reserved = new Map<number, Reserved>();
  readonly #waiting = new Map<number, Planned>();
  #nowMs = 0;

  passTime(nowMs: number): void {
    this.#nowMs = nowMs;
    for (const key of keys) this.#expire(key);
  }

  #expire(key: string): void {
    const entry = this.#entries.get(key);
    const isReserved = [...this.#reserved.values()].some(({ adds, images }) => adds.has(key) || images.has(key));
    if (entry !== undefined && entry.expiresAtMs <= this.#nowMs && !isReserved) this.#entries.delete(key);
  }

  /** Returns the entries after all operations, or undefined if one of them does not fit beside the reservations. */
  tryAll(operations: readonly Planned[]): Entries | undefined {
    const after = new Map<string, Entry | undefined>();
    for (const { type, key, amount } of operations) {
      const entry = after.has(key) ? after.get(key) : this.#entries.get(key);
      if (type === "get") after.set(key, entry);
      else if (type === "add") {
        const value = (entry?.value ?? 0) + amount;
        if (!this.#fits(key, value, amount)) return undefined;
        after.set(key, { value, expiresAtMs: entry?.expiresAtMs ?? Infinity });
      } else {
        const present = entry?.value ?? 0;
        if (!this.#fits(key, amount, amount - present)) return undefined;
        const expiresAtMs = type === "expiring" ? this.#nowMs + Math.abs(amount) * 100 + 1 : Infinity;
        after.set(key, { value: amount, expiresAtMs });
      }
    }
    return after;
  }

  #fits(key: string, value: number, step: number): boolean {
    if (key !== "a") return true;
    const pending = [...this.#reserved.values()].flatMap(({ adds }) => adds.get(key) ?? []);
    const sum = (of: (add: number) => boolean): number => total(pending.filter(of));
    if (step > 0) return value + sum((add) => add > 0) <= highest;
    return step === 0 || value + sum((add) => add < 0) >= lowest;
  }

  reserve(transaction: number, operations: readonly Planned[], after: Entries): Entries {
    const adds = new Map<string, readonly number[]>();
    const images = new Map(after);
    const onlyAdds = operations.every(({ type }) => type === "add");
    for (const { type, key } of operations) {
      const amounts = operations.filter((other) => other.key === key).map(({ amount }) => amount);
      const value = this.#entries.get(key)?.value ?? 0;
      const sums = [1, -1].map((sign) => total(amounts.filter((amount) => Math.sign(amount) === sign)));
      const fitInAnyOrder = sums.every((sum) => this.#fits(key, value + sum, sum));
      if (type !== "add" || (amounts.length > 1 && !(onlyAdds && fitInAnyOrder))) continue;
      adds.set(key, amounts);
      images.delete(key);
    }
    const before = new Map([...images.keys()].map((key) => [key, this.#entries.get(key)] as const));
    this.#reserved.set(transaction, { adds, images, before });
    return images;
  }

  release(transaction: number, commit: boolean): void {
    const reserved = this.#reserved.get(transaction);
    if (reserved === undefined) return;
    const { adds, images, before } = reserved;
    for (const [key, entry] of before)
      must(this.#entries.get(key) === entry, `${key} was changed while it was reserved`);
    this.#reserved.delete(transaction);
    if (commit) {
      this.put(images);
      for (const [key, amounts] of adds) {
        const { value, expiresAtMs } = this.#entries.get(key) ?? { value: 0, expiresAtMs: Infinity };
        this.#entries.set(key, { value: value + total(amounts), expiresAtMs });
      }
    }
    for (const key of keys) this.#expire(key);
  }

  put(after: Entries): void {
    for (const [key, entry] of after) if (entry !== undefined) this.#entries.set(key, entry);
  }

  /** Records a plain command, which is either applied at once or waits. */
  plain(lsn: number, planned: Planned, outcome: string, nowMs: number): void {
    this.#nowMs = nowMs;
    if (outcome === "waits") this.#waiting.set(lsn, planned);
    else {
      const isBehind = [...this.#waiting.values()].some(({ key }) => key === planned.key);
      must(!isBehind || planned.type === "get", "overtook who stood in line");
      this.#done(planned, outcome);
    }
  }

  resumed(lsn: number, outcome: string): void {
    const planned = this.#waiting.get(lsn);
    must(planned !== undefined, `record ${lsn} had nobody waiting`);
    this.#waiting.delete(lsn);
    if (outcome !== "ABORTED") this.#done(planned as Planned, outcome);
  }

  #done(planned: Planned, outcome: string): void {
    const after = this.tryAll([planned]);
    const entry = after?.get(planned.key);
    const value = planned.type === "add" || planned.type === "get" ? String(entry?.value ?? null) : "OK";
    const expected = after === undefined ? "OUT_OF_BOUNDS" : value;
    must(outcome === expected, `${planned.type} ${planned.key} ${planned.amount} answered ${outcome}, not ${expected}`);
    if (after === undefined) this.refused();
    else if (planned.type !== "get") this.put(after);
  }

  /** Only key a has bounds, so only it refuses. */
  refused(): void {
    must(![...this.#reserved.values()].some(({ adds }) => adds.has("a")), "refused beside an open transaction");
  }

  compare(valueOf: (key: string) => string): void {
    for (const key of keys) {
      const value = this.#entries.get(key)?.value;
      must(valueOf(key) === String(value ?? null), `${key} is ${valueOf(key)}, not ${value}`);
    }
  }
}
