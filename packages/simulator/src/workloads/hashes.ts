/**
 * Clients change hashes in transactions, with commands and with scripts, some of which fail half way.
 *
 * Each transaction also writes its name into a register that belongs to the hash and lies in another slot, and gets the
 * previous name back. That gives the order of the transactions. A model replays them in this order and compares the
 * replies. Refused transactions are not replayed, so any effect that they leave shows in the next replies.
 */
import { QuipuError } from "@quipu/core";
import type { OutcomeValue, TransactionCommand } from "@quipu/state";
import { keySlot, slotCount } from "@quipu/routing";
import type { ClusterSwarm } from "../cluster/swarm.ts";
import { check } from "../failure.ts";
import { bytesOf, outcomeText } from "../text.ts";
import { contentOf, drawHashAction, type HashAction, type HashModel, readAll } from "./hash-model.ts";
import {
  itemsOf,
  type MixedWorkload,
  named,
  type ReadState,
  replace,
  transaction,
  type WorkloadOptions,
} from "./workload.ts";

const hashesCount = 2;
const actionsMax = 4;

interface Committed {
  readonly name: string;
  readonly actions: readonly HashAction[];
  readonly replies: readonly OutcomeValue[];
}

/** One hash, as its clients know it. */
class ReplayedHash {
  readonly key: string;
  readonly register: string;
  readonly #model: HashModel = { fields: new Map(), isNumber: false };
  /** The reply to HGETALL after each transaction that was replayed. */
  readonly contents: string[] = [contentOf(this.#model)];
  /** Transactions that wait for the reply to their predecessor, by what they found in the register. */
  readonly #waiting = new Map<string, Committed>();
  #last = "nil";

  /** If `isFar`, the register is about half of all slots away from the hash, so that most shard maps separate them. */
  constructor(number: number, isFar: boolean) {
    this.key = `hash${number}`;
    const distanceOf = (name: string): number => Math.abs(keySlot(bytesOf(name)) - keySlot(bytesOf(this.key)));
    let register = `last writer ${number}`;
    for (let suffix = 0; isFar && Math.abs(distanceOf(register) - slotCount / 2) > slotCount / 32; suffix++)
      register = `last writer ${number}.${suffix}`;
    this.register = register;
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
    const before = contentOf(this.#model);
    for (const [at, action] of actions.entries()) {
      const [expected, reply] = [action.apply(this.#model), outcomeText(replies[at] as OutcomeValue)];
      check(typeof expected === "string" ? reply === expected : expected.test(reply), "hash", () => {
        const all = actions.map(({ text }) => text).join("; ");
        return `${this.key} was ${before}; command ${at + 1} of ${name} (${all}) answered ${reply}, not ${expected}`;
      });
    }
    this.contents.push(contentOf(this.#model));
    this.#last = `b:${name}`;
  }

  checkState(read: ReadState): void {
    const lost = [...this.#waiting.keys()].join();
    check(
      lost === "",
      "serializability",
      () => `transactions on ${this.key} follow ${lost}, which is not the last one`,
    );
    const [found, expected] = [outcomeText(read(readAll(this.key))), contentOf(this.#model)];
    check(found === expected, "hash", () => `${this.key} is ${found} at the end, not ${expected}`);
  }
}

export class HashWorkload implements MixedWorkload {
  readonly #options: WorkloadOptions;
  readonly #hashes: readonly ReplayedHash[];
  /** The plain reads. `from` is the number of transactions that were known to be done when the read began. */
  readonly #reads: { readonly hash: ReplayedHash; readonly from: number; readonly reply: string }[] = [];
  readonly #mayRunShort: boolean;
  #requests = 0;

  constructor(options: WorkloadOptions, { separatesHashes, shortages }: ClusterSwarm) {
    this.#mayRunShort = shortages > 0;
    this.#options = options;
    // Each run has other keys, so that the hash is sometimes on the primary shard and sometimes not.
    const first = options.random.below(1_000);
    this.#hashes = Array.from(
      { length: hashesCount },
      (_, number) => new ReplayedHash(first + number, separatesHashes && number === 0),
    );
  }

  /** A shortage refuses single commands of a transaction. It spares a register that exists and does not get longer. */
  async open(): Promise<void> {
    for (const hash of this.#mayRunShort ? this.#hashes : []) {
      const name = this.#newName();
      await this.#commit(name, transaction("all", [replace(hash.register, name)]), hash, []);
    }
  }

  #newName(): string {
    return `h${String(this.#requests++).padStart(this.#mayRunShort ? 6 : 0, "0")}`;
  }

  async step(): Promise<void> {
    const { random } = this.#options;
    const hash = this.#hashes[random.below(hashesCount)] as ReplayedHash;
    const choice = random.below(10);
    if (choice < 2) return await this.#read(hash);
    const name = this.#newName();
    const actions = Array.from({ length: 1 + random.below(actionsMax) }, () => drawHashAction(random, hash.key));
    const command = transaction("each", [replace(hash.register, name), ...actions.map(({ operation }) => operation)]);
    await (choice < 4 ? this.#refused(name, command) : this.#commit(name, command, hash, actions));
  }

  /** Runs a last script on each hash, because many splits and merges finish only after the faults have ended. */
  async finish(): Promise<void> {
    for (const hash of this.#hashes) {
      const name = this.#newName();
      let action: HashAction | undefined;
      while (action?.kind !== "script") action = drawHashAction(this.#options.random, hash.key);
      await this.#commit(name, transaction("each", [replace(hash.register, name), action.operation]), hash, [action]);
    }
  }

  async #commit(name: string, command: TransactionCommand, hash: ReplayedHash, actions: HashAction[]): Promise<void> {
    const { asker, effects } = this.#options;
    const isOverShards = asker.isOverShards(command);
    const outcome = await asker.askUntilKnown(name, command);
    const [previous, ...replies] = itemsOf(outcome);
    check(previous !== undefined && replies.length === actions.length, "reply-differs", () => {
      return `${name} (${actions.map(({ text }) => text).join("; ")}) answered ${outcomeText(outcome)}`;
    });
    const before = hash.contents.at(-1);
    // A command that is refused must leave nothing behind, so it is not replayed.
    const isDone = (_: unknown, at: number): boolean => !asker.mayBeShortage(replies[at] as OutcomeValue);
    hash.committed(outcomeText(previous), { name, actions: actions.filter(isDone), replies: replies.filter(isDone) });
    if (actions.some(({ kind }) => kind === "failing script")) effects.count("failed script undone");
    if (hash.contents.at(-1) === before) return;
    effects.count("hash changed");
    if (isOverShards) effects.count("hash changed over shards");
    if (isOverShards && actions.some(({ kind }) => kind === "script")) effects.count("script on a hash over shards");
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

  async #read(hash: ReplayedHash): Promise<void> {
    const from = hash.contents.length - 1;
    const answer = await this.#options.asker.read(readAll(hash.key));
    if (!(answer instanceof QuipuError)) this.#reads.push({ hash, from, reply: outcomeText(answer) });
  }

  checkState(read: ReadState): void {
    for (const hash of this.#hashes) hash.checkState(read);
  }

  checkHistory(): void {
    for (const { hash, from, reply } of this.#reads) {
      const { key, contents } = hash;
      const name = contents.includes(reply) ? "read-stale" : "hash";
      check(contents.includes(reply, from), name, () => `${key} was read as ${reply} after it was ${contents[from]}`);
    }
  }
}
