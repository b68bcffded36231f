/**
 * Rules that change while clients write. Keys of the family `q` are quotas: they begin anew in every window, and
 * clients only add to them, set and read them, and give them limits of their own. Others keep books. Those of the
 * family `r` drain at a rate, and those of `f` have windows that begin at first use.
 */
import type { Random } from "@quipu/core";
import type { Command, Operation, Rule, WriteOperation } from "@quipu/state";
import { bytesOf } from "../text.ts";
import { BookCommands, usageKeys } from "./book-commands.ts";
import { millisecondWindow } from "./windows.ts";

const quotaKeys = ["q0", "q1", "q2"] as const;
/** Nobody reads these outside the log, where a counter has drained further than the model knows. */
const paceKeys = ["r0", "r1", "f0"] as const;
/** The length of a quota's window: short, so that many end during a run. */
const windowMs = 210;
const quota = 12;
/**
 * The number of recent rule versions that are settled together. A shard refuses some lists, so its version may be
 * earlier than the last one sent.
 */
const versionsSettled = 8;

export class RuleWorkload {
  readonly #random: Random;
  /** All keys that may have a rule. */
  readonly #keys: readonly Uint8Array[];
  readonly #books: BookCommands;
  readonly #hasRates: () => boolean;
  #version = 0;

  /** `otherKeys` are the keys of other workloads in database 0, whose rules change too. Rates wait for the end of an upgrade. */
  constructor(random: Random, otherKeys: readonly string[], hasRates: () => boolean) {
    this.#hasRates = hasRates;
    this.#random = random;
    this.#keys = [...quotaKeys, ...paceKeys, ...usageKeys, ...otherKeys].map(bytesOf);
    this.#books = new BookCommands(random);
  }

  /** One command: a new list of rules, a write under a quota, or a change of the books. */
  next(nowMs: number): Command {
    const random = this.#random;
    const kind = random.below(10);
    if (kind === 0) return this.#change();
    // A node sends this command after a change of the rules.
    if (kind === 1) return this.#settling();
    if (this.#hasRates() && random.chance(1, 3)) return this.#paced();
    if (random.chance(1, 2)) return this.#books.next(nowMs);
    const on = { database: 0, key: bytesOf(quotaKeys[random.below(quotaKeys.length)] as string) } as const;
    if (kind === 3) {
      if (random.chance(1, 3)) return { type: "deleteKeyRule", ...on };
      return {
        type: "setKeyRule",
        ...on,
        change: { maximum: random.below(2 * quota) },
      };
    }
    if (kind > 3) return { type: "add", ...on, delta: 1 + random.below(3) };
    const value = bytesOf(String(random.below(quota + 2)));
    return { type: "set", ...on, value, condition: "always", returnPrevious: true, expiry: { type: "in", ms: 5 } };
  }

  #paced(): Command {
    const random = this.#random;
    const [key, delta] = [bytesOf(paceKeys[random.below(paceKeys.length)] as string), 1 + random.below(4)];
    return { type: "add", database: 0, key, delta };
  }

  /**
   * Returns a new list of rules, with bounds for keys that other clients use and that already have values. The windows
   * stay the same.
   */
  #change(): WriteOperation {
    const random = this.#random;
    const window = millisecondWindow(windowMs);
    const warnAbove = { isPercent: true, amount: 50 };
    const rules: Rule[] = [
      { database: 0, prefix: bytesOf("q"), maximum: quota, window, warnAbove },
      ...this.#books.rules(),
    ];
    if (this.#hasRates()) {
      const rate = { amount: 3 + random.below(20), intervalMs: 1_000 };
      rules.push({ database: 0, prefix: bytesOf("r"), maximum: quota, rate });
      rules.push({ database: 0, prefix: bytesOf("f"), maximum: quota, window: { ...window, fromFirstUse: true } });
    }
    for (const prefix of ["m", "m1", "c", "c1"]) {
      if (random.chance(1, 2)) continue;
      const minimum = random.chance(1, 3) ? null : -random.below(40);
      // The checks compare requests as text, so the properties come in the order in which the log has them.
      const maximum = random.chance(1, 2) ? { maximum: random.below(100) } : {};
      const warnBelow = { isPercent: false, amount: random.below(60) };
      const others = { onlyUp: random.chance(1, 6), warnBelow };
      rules.push({ database: 0, prefix: bytesOf(prefix), minimum, ...maximum, ...others });
    }
    return { type: "adoptRules", database: null, list: { version: ++this.#version, rules } };
  }

  /**
   * Returns one command that puts all keys into the windows of their rules, and marks the recent rule versions as
   * settled.
   */
  #settling(): Command {
    const first = Math.max(1, this.#version - versionsSettled + 1);
    const operations: Operation[] = [{ type: "enterWindows", database: 0, keys: this.#keys }];
    for (let version = first; version <= this.#version; version++)
      operations.push({ type: "settleWindows", database: null, version });
    return { type: "transaction", watches: [], conditions: [], atomicity: "each", operations };
  }
}
