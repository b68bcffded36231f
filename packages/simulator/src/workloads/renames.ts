/**
 * Clients move one counter from name to name with RENAME, across all shards, while others add to it. At every moment it
 * has exactly one name, and it loses no addition.
 */
import { QuipuError } from "@quipu/core";
import type { Operation, OutcomeValue } from "@quipu/state";
import { check } from "../failure.ts";
import { bytesOf, outcomeText } from "../text.ts";
import { Tally } from "./tallies.ts";
import {
  itemsOf,
  type MixedWorkload,
  named,
  numberOf,
  type ReadState,
  transaction,
  type WorkloadOptions,
} from "./workload.ts";

const names = Array.from({ length: 5 }, (_, number) => `name ${number}`);

export class RenameWorkload implements MixedWorkload {
  readonly #options: WorkloadOptions;
  readonly #tally = new Tally("the renamed counter");
  /** The name that a client has seen last. Another client may have changed it since. */
  #name = names[0] as string;
  #requests = 0;

  constructor(options: WorkloadOptions) {
    this.#options = options;
  }

  async open(): Promise<void> {
    await this.#options.asker.askUntilKnown("first name", { type: "add", ...named(this.#name), delta: 0 });
  }

  step(): Promise<void> {
    const choice = this.#options.random.below(5);
    return choice < 2 ? this.#rename() : choice < 4 ? this.#add() : this.#audit();
  }

  /** Renames the counter, sometimes twice in one transaction, so that the second step needs the result of the first. */
  async #rename(): Promise<void> {
    const { asker, random, effects } = this.#options;
    const from = this.#name;
    const over = this.#otherThan(from);
    const isChain = random.chance(1, 3);
    const to = isChain ? this.#otherThan(over) : over;
    const command = isChain ? transaction("all", [rename(from, over), rename(over, to)]) : rename(from, to);
    const outcome = await asker.askUntilKnown(`rename${this.#requests++}`, command);
    if (isRefusal(outcome, "NOT_FOUND")) return await this.#audit();
    check(outcome.type === (isChain ? "array" : "ok"), "reply-differs", () => `RENAME: ${outcomeText(outcome)}`);
    this.#name = to;
    if (asker.isOverShards(command)) effects.count("key renamed over shards");
  }

  #otherThan(name: string): string {
    return names.filter((other) => other !== name)[this.#options.random.below(names.length - 1)] as string;
  }

  async #add(): Promise<void> {
    const counter = named(this.#name);
    const conditions = [{ type: "exists", ...counter, expected: true }] as const;
    const command = { ...transaction("all", [{ type: "add", ...counter, delta: 1 }]), conditions };
    this.#tally.begun += 1;
    const outcome = await this.#options.asker.askUntilKnown(`renamed${this.#requests++}`, command);
    if (isRefusal(outcome, "PRECONDITION_FAILED")) this.#tally.begun -= 1;
    else {
      check(outcome.type === "array", "reply-differs", () => `an addition answered ${outcomeText(outcome)}`);
      this.#tally.raisedTo(numberOf(itemsOf(outcome)[0]));
    }
  }

  async #audit(): Promise<void> {
    const least = this.#tally.acknowledged;
    const answer = await this.#options.asker.ask({ type: "getMany", database: 0, keys: names.map(bytesOf) });
    if (answer instanceof QuipuError || answer.type !== "array") return;
    this.#name = this.#checkNames(answer.items, least, this.#tally.begun);
  }

  /** Returns the one name that has a value. */
  #checkNames(values: readonly OutcomeValue[], least: number, most: number): string {
    const text = (): string =>
      `the names have ${values.map(outcomeText).join(", ")}, after ${least} to ${most} additions`;
    const found = values.filter(({ type }) => type !== "nil");
    check(found.length === 1, "transaction-torn", text);
    check(numberOf(found[0]) >= least, "acknowledged-lost", text);
    check(numberOf(found[0]) <= most, "applied-too-often", text);
    return names[values.findIndex(({ type }) => type !== "nil")] as string;
  }

  checkState(read: ReadState): void {
    const { acknowledged } = this.#tally;
    const values = names.map((name) => read({ type: "get", ...named(name) }));
    this.#checkNames(values, acknowledged, acknowledged);
  }
}

function rename(from: string, to: string): Operation {
  return { type: "rename", ...named(from), target: bytesOf(to), ifAbsent: false };
}

function isRefusal(outcome: OutcomeValue, code: string): boolean {
  return outcome.type === "error" && outcome.code === code;
}
