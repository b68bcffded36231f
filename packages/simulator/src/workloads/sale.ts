/**
 * A sale: buyers hold seats on all shards, and then pay, pay late, give up or vanish. A ledger of the settled holds
 * says how many seats each row must have left.
 */
import type { Operation, OutcomeValue } from "@quipu/state";
import { QuipuError, type Random } from "@quipu/core";
import { check } from "../failure.ts";
import type { Effects } from "../effects.ts";
import type { Asker } from "./asker.ts";
import {
  itemsOf,
  type MixedWorkload,
  numberOf,
  type ReadState,
  transaction,
  type WorkloadOptions,
} from "./workload.ts";

const rows = 3;
const seatsOfRow = 40;
const encoder = new TextEncoder();
const sold = encoder.encode("sold");

type Hold = Extract<Operation, { readonly type: "hold" }>;

/** The errors of a settle or release that comes too late: others have the seats, or the hold has ended. */
const tooLate: ReadonlySet<string> = new Set(["OUT_OF_BOUNDS", "HOLD_ENDED"]);

export class SaleWorkload implements MixedWorkload {
  readonly #effects: Effects;
  readonly #asker: Asker;
  readonly #random: Random;
  readonly #rows: readonly Uint8Array[] = Array.from({ length: rows }, (_, row) => encoder.encode(`row${row}`));
  /** Seats that were surely sold, by row. */
  readonly #ledger: number[] = this.#rows.map(() => 0);
  #buyers = 0;

  constructor({ asker, random, effects }: WorkloadOptions) {
    this.#effects = effects;
    this.#asker = asker;
    this.#random = random;
  }

  async open(): Promise<void> {
    for (const [row, key] of this.#rows.entries()) {
      const operations = [
        { type: "add", database: 0, key, delta: seatsOfRow },
        { type: "setKeyRule", database: 0, key, change: { minimum: 0, maximum: seatsOfRow } },
      ] as const;
      const outcome = await this.#asker.askUntilKnown(`row${row}`, transaction("all", operations));
      check(outcome.type === "array", "reply-differs", () => `a row was not opened: ${JSON.stringify(outcome)}`);
    }
  }

  /** Runs one audit, or a few buyers at the same time. */
  async step(): Promise<void> {
    if (this.#random.chance(1, 8)) return await this.#audit();
    await Promise.all(Array.from({ length: 1 + this.#random.below(3) }, () => this.#buy()));
  }

  async #buy(): Promise<void> {
    const hold = this.#newHold();
    if (!(await this.#hold(hold))) return;
    await this.#asker.pause(2 * hold.lifetimeMs * 1_000);
    const choice = this.#random.below(10);
    if (choice < 2) await this.#pay(await this.#wantMore(hold));
    else if (choice < 6) await this.#pay(hold);
    else if (choice < 8) await this.#giveUp(hold);
  }

  #newHold(): Hold {
    const random = this.#random;
    const first = random.below(rows);
    const chosen = random.chance(1, 2) ? [first] : [first, (first + 1) % rows];
    const seats = chosen.map((row) => ({ key: this.#rows[row] as Uint8Array, delta: -1 - random.below(3) }));
    return {
      type: "hold",
      database: 0,
      key: encoder.encode(`buyer${this.#buyers++}`),
      lifetimeMs: [10, 100, 1_000][random.below(3)] as number,
      owner: null,
      upTo: false,
      amounts: random.chance(2, 3) ? withSold(seats) : seats,
      spread: null,
    };
  }

  /**
   * Makes a hold, and returns false if the seats are sold out. A hold needs no idempotency key: it can be retried until
   * the answer is known.
   */
  async #hold(hold: Hold): Promise<boolean> {
    for (;;) {
      const answer = await this.#asker.ask(hold);
      if (!(answer instanceof QuipuError)) {
        if (answer.type === "array") return true;
        check(answer.type === "error", "reply-differs", () => `a hold answered ${answer.type}`);
        if (answer.type === "error" && answer.code === "OUT_OF_BOUNDS") return false;
        // An earlier attempt made the hold, and it has expired.
        if (answer.type === "error" && answer.code === "HOLD_ENDED") return true;
        const isTemporary = answer.type === "error" && (answer.code === "ABORTED" || answer.code === "OVERLOADED");
        check(isTemporary, "reply-differs", () => `a hold answered ${JSON.stringify(answer)}`);
      }
      await this.#asker.pause(50_000);
    }
  }

  /** Returns the hold with one more seat of each row. It may have grown, or else its settlement takes the excess. */
  async #wantMore(hold: Hold): Promise<Hold> {
    const { database, key } = hold;
    const amounts = seatsOf(hold).map((each) => ({ key: each.key, delta: Number(each.delta) - 1 }));
    const growth = {
      type: "settle",
      step: "grow",
      database,
      key,
      amounts,
      counters: [],
      indexes: [],
      parts: 0,
    } as const;
    if (this.#random.chance(1, 2)) await this.#asker.insist(growth, ...tooLate);
    return { ...hold, amounts };
  }

  async #pay(hold: Hold): Promise<void> {
    const { database, key } = hold;
    const amounts = seatsOf(hold);
    const booked = withSold(amounts);
    const settle = { type: "settle", database, key, amounts: booked, counters: [], indexes: [], parts: 0 } as const;
    const outcome = await this.#asker.askUntilKnown(`pay${nameOf(key)}`, settle);
    if (isTooLate(outcome)) return;
    const values = outcome.type === "array" ? outcome.items.slice(1) : [];
    check(values.length === booked.length, "reply-differs", () => `a settle answered ${JSON.stringify(outcome)}`);
    for (const value of values) {
      const isLeft = value.type === "integer" && value.value >= 0;
      check(isLeft, "bounds", () => `a settle left ${JSON.stringify(value)}`);
    }
    for (const amount of amounts) {
      const row = this.#rows.indexOf(amount.key);
      this.#ledger[row] = (this.#ledger[row] as number) - Number(amount.delta);
    }
    this.#effects.count("hold settled");
  }

  async #giveUp({ database, key }: Hold): Promise<void> {
    const release = { type: "release", database, key, parts: 0 } as const;
    const outcome = await this.#asker.askUntilKnown(`giveUp${nameOf(key)}`, release);
    const isExpected = outcome.type === "integer" || isTooLate(outcome);
    check(isExpected, "reply-differs", () => `a release answered ${JSON.stringify(outcome)}`);
  }

  /** Checks that every seat is either sold or left, never both or neither. */
  async #audit(): Promise<void> {
    const answer = await this.#asker.ask({ type: "getMany", database: 0, keys: [...this.#rows, sold] });
    if (answer instanceof QuipuError || answer.type !== "array") return;
    const counts = answer.items.map((item) => (item.type === "integer" ? Number(item.value) : 0));
    const sum = counts.reduce((total, count) => total + count, 0);
    check(sum === rows * seatsOfRow, "transaction-torn", () => `an audit found ${counts.join("+")} seats`);
  }

  /** Checks the seats of each row against the ledger, and that none is still held. */
  checkState(read: ReadState): void {
    const valueOf = (key: Uint8Array): number => numberOf(read({ type: "get", database: 0, key }));
    for (const [row, key] of this.#rows.entries()) {
      const value = valueOf(key);
      const available = numberOf(itemsOf(read({ type: "info", database: 0, key }))[6]);
      const left = seatsOfRow - (this.#ledger[row] as number);
      check(value >= left, "applied-too-often", () => `row ${row} has ${value} seats instead of ${left}`);
      check(value <= left, "acknowledged-lost", () => `row ${row} has ${value} seats instead of ${left}`);
      check(available === value, "bounds", () => `row ${row}: ${available} of ${value} seats are available`);
    }
    const total = this.#ledger.reduce((sum, count) => sum + count, 0);
    check(
      valueOf(sold) === total,
      "transaction-torn",
      () => `${valueOf(sold)} seats were counted as sold, not ${total}`,
    );
  }
}

function seatsOf({ amounts }: Hold): Hold["amounts"] {
  return amounts.filter(({ key }) => key !== sold);
}

function withSold(seats: Hold["amounts"]): Hold["amounts"] {
  return [...seats, { key: sold, delta: seats.reduce((sum, { delta }) => sum - Number(delta), 0) }];
}

function isTooLate(outcome: OutcomeValue): boolean {
  return outcome.type === "error" && tooLate.has(outcome.code);
}

function nameOf(key: Uint8Array): string {
  return new TextDecoder().decode(key);
}
