/**
 * Clients change hashes, or sets and sorted sets, in transactions, with commands and with scripts, some of which fail half way.
 *
 * Each transaction also writes its name into a register that belongs to the collection and lies in another slot, and gets the
 * previous name back. That gives the order of the transactions. A model replays them in this order and compares the
 * replies. Refused transactions are not replayed, so any effect that they leave shows in the next replies.
 */
import { QuipuError } from "@quipu/core";
import type { OutcomeValue, TransactionCommand } from "@quipu/state";
import { keySlot, slotCount } from "@quipu/routing";
import type { ClusterSwarm } from "../cluster/swarm.ts";
import { check } from "../failure.ts";
import { bytesOf, outcomeText } from "../text.ts";
import type { Action, CollectionModel } from "./collection-model.ts";
import { hashModel } from "./hash-model.ts";
import { SetModel } from "./set-model.ts";
import {
  type AskCopy,
  itemsOf,
  type MixedWorkload,
  named,
  type ReadState,
  replace,
  transaction,
  type WorkloadOptions,
} from "./workload.ts";

const collectionsCount = 2;
const actionsMax = 4;

interface Committed {
  readonly name: string;
  readonly actions: readonly Action[];
  readonly replies: readonly OutcomeValue[];
}

/** Returns a name that begins with `prefix`, about half of all slots away from `key`, so that most shard maps separate them. */
function farFrom(key: string, prefix: string): string {
  const distanceOf = (name: string): number => Math.abs(keySlot(bytesOf(name)) - keySlot(bytesOf(key)));
  let name = prefix;
  for (let suffix = 0; Math.abs(distanceOf(name) - slotCount / 2) > slotCount / 32; suffix++)
    name = `${prefix}.${suffix}`;
  return name;
}

/** One collection, as its clients know it. */
class Replayed {
  readonly key: string;
  readonly register: string;
  readonly model: CollectionModel;
  /** What a read may return after each transaction that was replayed. */
  readonly contents: (readonly string[])[];
  /** The indexes in `contents`, by the value of the register. */
  readonly #indexes = new Map([["nil", 0]]);
  /** Transactions that wait for the reply to their predecessor, by what they found in the register. */
  readonly #waiting = new Map<string, Committed>();
  #last = "nil";

  constructor(model: CollectionModel, register: string) {
    this.key = model.key;
    this.register = register;
    this.model = model;
    this.contents = [model.contents()];
  }

  transactionOf(name: string, actions: readonly Action[]): TransactionCommand {
    return transaction("each", [replace(this.register, name), ...actions.map(({ operation }) => operation)]);
  }

  /** Returns what a read may return while the register has this value. Undefined if that is not replayed yet. */
  contentsAt(register: string): readonly string[] | undefined {
    return this.contents[this.#indexes.get(register) ?? -1];
  }

  /**
   * Records a committed transaction, which found `previous` in the register, and replays all that are next in order.
   */
  committed(previous: string, committed: Committed): void {
    check(!this.#waiting.has(previous), "serializability", () => `two transactions on ${this.key} follow ${previous}`);
    this.#waiting.set(previous, committed);
    for (let next = this.#waiting.get(this.#last); next !== undefined; next = this.#waiting.get(this.#last)) {
      this.#waiting.delete(this.#last);
      this.#replay(next);
    }
  }

  #replay({ name, actions, replies }: Committed): void {
    const before = this.contents.at(-1)?.at(-1);
    for (const [at, action] of actions.entries()) {
      const reply = this.model.textOf(replies[at] as OutcomeValue);
      const expected = action.apply(reply);
      check(typeof expected === "string" ? reply === expected : expected.test(reply), "collection", () => {
        const all = actions.map(({ text }) => text).join("; ");
        return `${this.key} was ${before}; command ${at + 1} of ${name} (${all}) answered ${reply}, not ${expected}`;
      });
    }
    this.#last = `b:${name}`;
    this.#indexes.set(this.#last, this.contents.length);
    this.contents.push(this.model.contents());
  }

  checkState(read: ReadState): void {
    const lost = [...this.#waiting.keys()].join();
    check(
      lost === "",
      "serializability",
      () => `transactions on ${this.key} follow ${lost}, which is not the last one`,
    );
    const [found, expected] = [this.model.textOf(read(this.model.readAll)), this.model.contents()];
    check(expected.includes(found), "collection", () => `${this.key} is ${found} at the end, not ${expected.at(-1)}`);
  }
}

export class CollectionWorkload implements MixedWorkload {
  readonly #options: WorkloadOptions;
  readonly #collections: readonly Replayed[];
  /** The plain reads. `from` is the number of transactions that were known to be done when the read began. */
  readonly #reads: { readonly collection: Replayed; readonly from: number; readonly reply: string }[] = [];
  readonly #mayRunShort: boolean;
  readonly #type: "hash" | "set";
  #requests = 0;

  constructor(options: WorkloadOptions, { separatesHashes, shortages }: ClusterSwarm, type: "hash" | "set") {
    this.#type = type;
    this.#mayRunShort = shortages > 0;
    this.#options = options;
    // Each run has other keys, so that the collection is sometimes on the primary shard and sometimes not.
    const first = options.random.below(1_000);
    this.#collections = Array.from({ length: collectionsCount }, (_, at) => {
      const key = `${type}${first + at}`;
      const register = `last writer ${type === "hash" ? first + at : key}`;
      const model =
        type === "hash"
          ? hashModel(key)
          : new SetModel(options, key, farFrom(key, `second ${key}`), at === 0 || first % 2 === 0);
      return new Replayed(model, separatesHashes && at === 0 ? farFrom(key, register) : register);
    });
  }

  /** A shortage refuses single commands of a transaction. It spares a register that exists and does not get longer. */
  async open(): Promise<void> {
    for (const collection of this.#mayRunShort ? this.#collections : []) {
      const name = this.#newName();
      await this.#commit(name, transaction("all", [replace(collection.register, name)]), collection, []);
    }
    for (const collection of this.#collections) {
      const actions = collection.model.drawFirst?.(this.#options.random);
      if (actions === undefined) continue;
      const name = this.#newName();
      await this.#commit(name, collection.transactionOf(name, actions), collection, actions);
    }
  }

  #newName(): string {
    return `${this.#type === "hash" ? "h" : "set"}${String(this.#requests++).padStart(this.#mayRunShort ? 6 : 0, "0")}`;
  }

  async step(): Promise<void> {
    const { random } = this.#options;
    const collection = this.#collections[random.below(collectionsCount)] as Replayed;
    const choice = random.below(10);
    if (choice < 2) return await this.#read(collection);
    const name = this.#newName();
    const actions = collection.model.draw(random, 1 + random.below(actionsMax));
    const command = collection.transactionOf(name, actions);
    await (choice < 4 ? this.#refused(name, command) : this.#commit(name, command, collection, actions));
  }

  /** Runs a last script on each collection, because many splits and merges finish only after the faults have ended. */
  async finish(): Promise<void> {
    for (const collection of this.#collections) {
      const name = this.#newName();
      let actions: readonly Action[] = [];
      while (!actions.some(({ kind }) => kind === "script")) actions = collection.model.draw(this.#options.random, 1);
      await this.#commit(name, collection.transactionOf(name, actions), collection, actions);
    }
  }

  async #commit(
    name: string,
    command: TransactionCommand,
    collection: Replayed,
    actions: readonly Action[],
  ): Promise<void> {
    const { asker, effects } = this.#options;
    const isOverShards = asker.isOverShards(command);
    const outcome = await asker.askUntilKnown(name, command);
    const [previous, ...replies] = itemsOf(outcome);
    check(previous !== undefined && replies.length === actions.length, "reply-differs", () => {
      return `${name} (${actions.map(({ text }) => text).join("; ")}) answered ${outcomeText(outcome)}`;
    });
    const before = collection.contents.at(-1)?.at(-1);
    // A command that is refused must leave nothing behind, so it is not replayed.
    const isDone = (_: unknown, at: number): boolean => !asker.mayBeShortage(replies[at] as OutcomeValue);
    collection.committed(outcomeText(previous), {
      name,
      actions: actions.filter(isDone),
      replies: replies.filter(isDone),
    });
    if (actions.some(({ kind }) => kind === "failing script")) effects.count("failed script undone");
    if (collection.contents.at(-1)?.at(-1) === before) return;
    effects.count(`${this.#type} changed`);
    if (isOverShards) effects.count(`${this.#type} changed over shards`);
    if (isOverShards && actions.some(({ kind }) => kind === "script"))
      effects.count(`script on a ${this.#type} over shards`);
  }

  /**
   * Sends a transaction that must be refused: with a false condition, or with a last command that fails, on any shard.
   */
  async #refused(name: string, command: TransactionCommand): Promise<void> {
    const { asker, random, effects } = this.#options;
    const absent = `absent ${name}`;
    const failing = [replace(absent, "text"), { type: "add", ...named(absent), delta: 1 } as const];
    const spoiled: TransactionCommand = random.chance(1, 2)
      ? { ...command, conditions: [{ type: "exists", expected: true, ...named(absent) }] }
      : transaction("all", [...command.operations, ...failing]);
    const outcome = await asker.askUntilKnown(name, spoiled);
    check(outcome.type === "error", "reply-differs", () => `${name} must fail, and answered ${outcomeText(outcome)}`);
    effects.count("refused transaction undone");
  }

  async #read(collection: Replayed): Promise<void> {
    const from = collection.contents.length - 1;
    const answer = await this.#options.asker.read(collection.model.readAll);
    if (!(answer instanceof QuipuError)) this.#reads.push({ collection, from, reply: collection.model.textOf(answer) });
  }

  checkState(read: ReadState): void {
    for (const collection of this.#collections) collection.checkState(read);
  }

  /** A copy has each collection as it was after the transaction that its register names. */
  async checkCopy(ask: AskCopy, copy: "restore" | "standby" | "export"): Promise<void> {
    for (const collection of this.#collections) {
      const { key, model, register } = collection;
      const last = outcomeText(await ask({ type: "get", ...named(register) }));
      const [found, expected] = [model.textOf(await ask(model.readAll)), collection.contentsAt(last)];
      if (expected === undefined) continue;
      check(
        expected.includes(found),
        "collection",
        () => `a ${copy} has ${key} as ${found} after ${last}, not ${expected.at(-1)}`,
      );
      if (copy !== "export" && this.#type === "set" && found.startsWith("[b:"))
        this.#options.effects.count(`set found in a ${copy}`);
    }
  }

  checkHistory(): void {
    for (const { collection, from, reply } of this.#reads) {
      const { key, contents } = collection;
      const index = contents.findLastIndex((each) => each.includes(reply));
      const name = index >= 0 ? "read-stale" : "collection";
      check(index >= from, name, () => `${key} was read as ${reply} after it was ${contents[from]?.at(-1)}`);
    }
  }
}
