/**
 * Commands on the books of two customers, whose replies are compared with the naive model. Keys of the family `u` are
 * usage under KEEP, and those of `g` credit.
 */
import type { Random } from "@quipu/core";
import { allWindows, type Command, type Operation, type Rule } from "@quipu/state";
import { bytesOf } from "../text.ts";
import { millisecondPeriod, millisecondWindow } from "./windows.ts";

export const usageKeys: readonly string[] = ["u{a}", "u{a}t", "u{b}"];
const customers = ["u{a}", "{a}", "u{b}"];

export class BookCommands {
  readonly #random: Random;
  /** Commands name one of the last few ids, so most find their grant or hold, and some come before it. */
  #grants = 0;
  #jobs = 0;

  constructor(random: Random) {
    this.#random = random;
  }

  rules(): readonly Rule[] {
    const [keep, overdraft] = [1 + this.#random.below(4), this.#random.chance(1, 2)];
    return [
      { database: 0, prefix: bytesOf("u"), maximum: 30, window: millisecondWindow(70), keep },
      { database: 0, prefix: bytesOf("g"), minimum: 0, overdraft },
    ];
  }

  /** Returns a change, and a read that shows its result. */
  next(nowMs: number): Command {
    // A counter from before its rule is closed only when a command names it. The model closes it on time.
    const entering = { type: "enterWindows", database: 0, keys: usageKeys.map(bytesOf) } as const;
    const operations = [entering, this.#change(Math.floor(nowMs)), this.#read()];
    const atomicity = this.#random.chance(1, 5) ? "all" : "each";
    return { type: "transaction", watches: [], conditions: [], atomicity, operations };
  }

  #on(names: readonly string[]): { readonly database: 0; readonly key: Uint8Array } {
    return { database: 0, key: bytesOf(names[this.#random.below(names.length)] as string) };
  }

  #read(): Operation {
    const [kind, range] = [this.#random.below(4), allWindows];
    if (kind === 0) return { type: "windows", ...this.#on(usageKeys), range };
    if (kind === 1) return { type: "scan", database: 0, cursor: 0, count: 100_000, pattern: bytesOf("u*"), range };
    return { type: "customer", ...this.#on(customers), range };
  }

  #change(nowMs: number): Operation {
    const random = this.#random;
    const kind = random.below(20);
    const id = bytesOf(`p${this.#grants + 1 - random.below(4)}`);
    if (kind < 3) {
      const startsAtMs = random.chance(1, 3) ? nowMs + random.below(200) : undefined;
      const expiresAtMs = random.chance(1, 2) ? nowMs + random.below(600) : null;
      return {
        type: "grant",
        ...this.#on(["g{a}"]),
        id: bytesOf(`p${++this.#grants}`),
        amount: 9,
        startsAtMs,
        expiresAtMs,
      };
    }
    if (kind < 5) return { type: "revoke", ...this.#on(["g{a}"]), id, isChargeback: random.chance(1, 3) };
    if (kind < 8) return { type: "add", ...this.#on(usageKeys), delta: random.below(6) - 1 };
    if (kind === 8) return { type: "newPeriod", ...this.#on(customers), id };
    if (kind === 9) {
      const period = millisecondPeriod(40 + random.below(200), random.below(40));
      return { type: "setPeriod", ...this.#on(customers), period };
    }
    return kind === 10 ? { type: "erase", ...this.#on(customers) } : this.#onStream(kind < 13);
  }

  #onStream(isNew: boolean): Operation {
    const random = this.#random;
    const number = isNew ? ++this.#jobs : this.#jobs - random.below(2);
    const total = 1 + random.below(isNew ? 4 : 9);
    const usage = { key: bytesOf(usageKeys[Math.abs(number) % usageKeys.length] as string), delta: total };
    const amounts = number % 2 === 0 ? [usage] : [usage, { key: bytesOf("g{a}"), delta: -total }];
    const job = { ...this.#on([`j${number}`]), amounts };
    if (isNew)
      return { type: "hold", ...job, lifetimeMs: random.below(1_000) + 1, owner: null, upTo: false, spread: null };
    const step = (["part", "part", "grow", "grow", undefined] as const)[random.below(5)];
    return { type: "settle", ...job, step, counters: [], indexes: [], parts: 0 };
  }
}
