/**
 * Holds in escrow, among plain commands and restarts. Every reply is that of a machine which runs each transaction at
 * the moment of its commit, and no bound is ever passed.
 */
import { type Random, SeededRandom } from "@quipu/core";
import { effort, testSeed } from "@quipu/processes/testing";
import { expect, test } from "vitest";
import type { Operation } from "../../src/operations/operations.ts";
import type { Command } from "../../src/record/command.ts";
import { intentLines } from "../../src/testing/intent-table.ts";
import { textOf } from "../../src/testing/text.ts";
import { bytes, type Plain } from "../bench.ts";
import { grant, windowRule } from "../support/hold-commands.ts";
import { counters, inEscrow, opening, releasing, settling, tagged, type Totals } from "./escrow-bench.ts";
import { add, finish, ShardBench } from "./shard-bench.ts";

const quota = 30;
/** The first items of the answers to a prepare. */
const [preparedKind, refusedKind] = ["1", "6"];

class Run {
  readonly seen = new Set<string>();
  readonly #random: Random;
  /** False if time passes while transactions are prepared. They delay ends, so the replies may differ. */
  readonly #isCompared: boolean;
  #shard = new ShardBench();
  readonly #serial = new ShardBench();
  readonly #prepared = new Map<number, readonly Operation[]>();
  /** By record: what to do with the reply to a command that waits. */
  readonly #waiting = new Map<number, (reply: Plain) => void>();
  readonly #held = new Map<string, readonly string[]>();
  readonly #opened: string[] = [];
  #number = 0;

  constructor(random: Random, isCompared: boolean) {
    this.#random = random;
    this.#isCompared = isCompared;
    const adoption = windowRule("w", 40, { maximum: quota, keep: 2 });
    const rules = [
      { database: 0, prefix: bytes("a"), maximum: quota },
      { database: 0, prefix: bytes("c"), minimum: 0 },
      ...adoption.list.rules,
    ];
    this.#plain({ ...adoption, list: { version: 1, rules } });
  }

  step(): void {
    const random = this.#random;
    const choice = random.below(20);
    if (choice < 8) this.#prepare(Array.from({ length: random.chance(1, 3) ? 2 : 1 }, () => this.#operation()));
    else if (choice < 14) this.#finish([...this.#prepared.keys()][random.below(this.#prepared.size + 1)]);
    else if (choice < 16) this.#plain(this.#operation());
    else if (choice < 17) this.#plain(grant(tagged("c"), `g${++this.#number}`, 15, this.#shard.timeMs + 60));
    else if (choice < 18 && random.chance(1, 3)) this.#restart();
    else this.#wait(random.below(30));
    for (const key of ["a", "c", "w"]) {
      const [left] = this.#shard.read({ type: "available", database: 0, keys: [bytes(tagged(key))] }) as Plain[];
      expect(Number(left), `what is left of ${key}`).toBeGreaterThanOrEqual(0);
    }
  }

  end(): void {
    for (const number of this.#prepared.keys()) this.#finish(number);
    expect([this.#waiting.size, this.#shard.machine.keysWithIntents]).toEqual([0, 0]);
    if (!this.#isCompared) return;
    for (const key of counters.map(tagged)) expect(this.#shard.get(key)).toBe(this.#serial.get(key));
  }

  #totals(keys: readonly string[], least: number, most: number): Totals {
    const amountOf = (key: string): number => (key === "c" ? -1 : 1) * (least + this.#random.below(most)) + 0;
    return Object.fromEntries(keys.map((key) => [key, amountOf(key)]));
  }

  #operation(): Operation {
    const random = this.#random;
    const choice = random.below(12);
    if (choice === 0) return add(tagged(counters[random.below(counters.length)] as string), random.below(14) - 9);
    if (choice < 5) {
      const id = `h${this.#held.size - (random.chance(1, 12) ? 1 : 0)}`;
      const keys = counters.filter((_, at) => at === this.#held.size % counters.length || random.chance(1, 3));
      this.#held.set(id, keys);
      const terms = { upTo: random.chance(1, 5), lifetimeMs: random.chance(1, 4) ? 20 : 150 };
      return opening(id, this.#totals(keys, 1, 5), terms);
    }
    const id = this.#opened.at(-1 - random.below(3)) ?? "none";
    if (choice === 5) return releasing(id);
    const totals = this.#totals(this.#held.get(id) ?? ["a"], 0, 8);
    return settling(id, choice === 6 ? null : totals, choice < 9 ? undefined : choice < 11 ? "grow" : "part");
  }

  /** Sends a command, and calls `take` with its reply, now or when it has waited. */
  #send(command: Command, take: (reply: Plain) => void): void {
    const reply = this.#shard.run(command);
    if (reply === "waits") this.#waiting.set(this.#shard.lsn, take);
    else take(reply);
    this.#takeResumed();
  }

  #takeResumed(): void {
    for (const [lsn, reply] of this.#shard.takeResumed()) {
      this.seen.add("waited");
      this.#waiting.get(lsn)?.(reply);
      this.#waiting.delete(lsn);
    }
  }

  #plain(operation: Operation): void {
    this.#send(operation, (reply) => this.#compare([operation], [reply].flat(operation.type === "add" ? 1 : 0)));
  }

  #prepare(operations: readonly Operation[]): void {
    const number = ++this.#number;
    // Only older transactions wait.
    const step = { ...inEscrow(number, ...operations), startedAtMs: this.#random.below(1_000) };
    this.#send(step, (reply) => {
      const [kind, , code = null] = Array.isArray(reply) ? (reply as readonly Plain[]) : [];
      if (kind === refusedKind && code === "ABORTED") this.seen.add("needed its counters alone");
      else if (kind === refusedKind) this.#compare(operations, [code]);
      if (kind !== preparedKind) return;
      const isShared = intentLines(this.#shard.machine).some((line) => line.includes(" add"));
      if (isShared && this.#prepared.size > 0) for (const { type } of operations) this.seen.add(`shared ${type}`);
      this.#prepared.set(number, operations);
    });
  }

  #finish(number: number | undefined): void {
    const operations = this.#prepared.get(number ?? 0);
    if (number === undefined || operations === undefined) return;
    this.#prepared.delete(number);
    const commits = this.#random.chance(4, 5);
    this.#send(finish(number, commits), (reply) => {
      // After the kind and the time, each outcome follows its index.
      const outcomes = (reply as readonly Plain[]).filter((_, at) => at > 2 && at % 2 === 1);
      if (commits) this.#compare(operations, outcomes);
    });
  }

  /** `outcomes` has one for each operation, or only the error. */
  #compare(operations: readonly Operation[], outcomes: readonly Plain[]): void {
    for (const each of Array.isArray(outcomes[0]) ? operations : [])
      if (each.type === "hold") this.#opened.push(textOf(each.key).replace(tagged(""), ""));
    if (!this.#isCompared) return;
    const isFinal = operations[0]?.type === "adoptRules";
    const atomicity = isFinal ? "each" : "all";
    const reply = this.#serial.run({ type: "transaction", watches: [], conditions: [], atomicity, operations });
    expect(outcomes).toEqual(typeof reply === "string" ? [reply] : reply);
  }

  #restart(): void {
    const loaded = this.#shard.restored();
    expect(loaded.machine.stateHash()).toBe(this.#shard.machine.stateHash());
    expect(intentLines(loaded.machine)).toEqual(intentLines(this.#shard.machine));
    this.#shard = loaded;
  }

  #wait(ms: number): void {
    if (this.#isCompared) for (const number of this.#prepared.keys()) this.#finish(number);
    for (const each of [this.#shard, this.#serial]) each.tick(ms);
    this.#takeResumed();
  }
}

test.each([
  ["replies are those of one transaction after another", true],
  ["no bound is passed while holds, grants and windows end", false],
])("%s", (name, isCompared) => {
  const seen = new Set<string>();
  for (let at = 0; at < effort(150); at++) {
    const run = new Run(new SeededRandom(testSeed(name) + at), isCompared);
    for (let step = 0; step < 120; step++) run.step();
    run.end();
    for (const what of run.seen) seen.add(what);
  }
  const shared = ["add", "hold", "release", "settle"].map((type) => `shared ${type}`);
  expect([...seen].sort()).toEqual(["needed its counters alone", ...shared, "waited"]);
});
