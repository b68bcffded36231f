/**
 * Transactions that read some registers and replace others with unique values. The values that each saw tell whether
 * there is one order of all of them ({@link findContradiction}). Single writes without a transaction take part, and
 * wait for transactions. So do plain reads, one register after another: a read that begins after any client has seen a
 * part of a transaction must see all of it.
 */
import type { Operation, OutcomeValue } from "@quipu/state";
import { QuipuError, type Random } from "@quipu/core";
import type { Effects } from "../effects.ts";
import { check } from "../failure.ts";
import type { Asker } from "./asker.ts";
import {
  findContradiction,
  type RegisterRead,
  type RegisterTransaction,
  type RegisterWrite,
} from "./serializability.ts";
import { type MixedWorkload, named, replace, transaction, type WorkloadOptions } from "./workload.ts";

const decoder = new TextDecoder();
const keysMax = 3;
const readsMax = 16;

export class RegisterWorkload implements MixedWorkload {
  readonly #effects: Effects;
  readonly #asker: Asker;
  readonly #random: Random;
  readonly #nowUs: () => number;
  readonly #registers: readonly string[];
  readonly #done: RegisterTransaction[] = [];
  #number = 0;
  /** The number of transactions that have begun and not returned. */
  #writing = 0;

  constructor({ asker, random, effects, nowUs }: WorkloadOptions, registers: number) {
    this.#effects = effects;
    this.#asker = asker;
    this.#random = random;
    this.#nowUs = nowUs;
    // Other keys in each run, on other shards.
    const first = random.below(1_000);
    this.#registers = Array.from({ length: registers }, (_, number) => `register${first + number}`);
  }

  async step(): Promise<void> {
    const keys = this.#draw();
    await Promise.all([this.#transact(keys), this.#random.chance(1, 2) ? this.#readEach(keys) : undefined]);
  }

  /** Reads the keys of a transaction in turn, while it is in progress and once more after that. */
  async #readEach(keys: readonly string[]): Promise<void> {
    for (let turn = 0, left = keys.length; turn < readsMax && left > 0; turn++) {
      if (this.#writing === 0) left -= 1;
      const key = keys[turn % keys.length] as string;
      const invokedAt = this.#nowUs();
      const answer = await this.#asker.read({ type: "get", ...named(key) });
      if (answer instanceof QuipuError) return;
      const reads = [{ key, value: valueOf(answer) }];
      this.#done.push({ name: `read${this.#number++}`, invokedAt, returnedAt: this.#nowUs(), reads, writes: [] });
      this.#effects.count("plain read beside transactions");
      // The next read must begin later than this one has returned.
      await this.#asker.pause(1);
    }
  }

  async #transact(keys: readonly string[]): Promise<void> {
    const name = `t${this.#number++}`;
    const isPlain = keys.length === 1 && this.#random.chance(1, 2);
    const writes = keys.filter(() => isPlain || this.#random.chance(1, 2));
    const operations = keys.map((key): Operation =>
      writes.includes(key) ? replace(key, name) : { type: "get", ...named(key) },
    );
    const invokedAt = this.#nowUs();
    const command = isPlain ? (operations[0] as Operation) : transaction("each", operations);
    this.#writing += 1;
    const outcome = await this.#asker.askUntilKnown(name, command);
    this.#writing -= 1;
    if (writes.length > 0) this.#effects.count("register written");
    const outcomes = isPlain ? [outcome] : outcome.type === "array" ? outcome.items : [];
    check(outcomes.length === keys.length, "reply-differs", () => `${name} answered ${JSON.stringify(outcome)}`);
    const seen = keys.flatMap((key, index) => {
      const reply = outcomes[index] as OutcomeValue;
      // A refused write is not in the history, so whoever finds its value contradicts that.
      return writes.includes(key) && this.#asker.mayBeShortage(reply) ? [] : [{ key, value: valueOf(reply) }];
    });
    this.#done.push({
      name,
      invokedAt,
      returnedAt: this.#nowUs(),
      reads: seen.filter(({ key }) => !writes.includes(key)) satisfies readonly RegisterRead[],
      writes: seen
        .filter(({ key }) => writes.includes(key))
        .map(({ key, value }): RegisterWrite => ({ key, value: name, previous: value })),
    });
  }

  checkHistory(): void {
    const contradiction = findContradiction(this.#done);
    check(contradiction === undefined, "serializability", () => contradiction ?? "");
  }

  #draw(): readonly string[] {
    const left = [...this.#registers];
    const count = 1 + this.#random.below(Math.min(keysMax, left.length));
    return Array.from({ length: count }, () => left.splice(this.#random.below(left.length), 1)[0] as string);
  }
}

function valueOf(outcome: OutcomeValue): string | null {
  if (outcome.type === "nil") return null;
  check(outcome.type === "bytes", "reply-differs", () => `a register answered ${JSON.stringify(outcome)}`);
  return decoder.decode(outcome.value);
}
