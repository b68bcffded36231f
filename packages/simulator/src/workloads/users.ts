/**
 * Clients of several users. Two users choose the same idempotency keys, and each request counts. A user at its limits
 * gets no new key, but can go on counting and gets its stored replies. An admin ends the sessions of one user after
 * another, and no late copy of a batch counts twice.
 */
import { QuipuError } from "@quipu/core";
import {
  type CounterMachine,
  type Operation,
  type OutcomeValue,
  ownedId,
  resourceBits,
  type SessionCommand,
  UsageSearch,
} from "@quipu/state";
import { wallOriginMs } from "../clock.ts";
import { check } from "../failure.ts";
import { bytesOf, outcomeText } from "../text.ts";
import { type AnsweredRequest, isRetriable, isUserLimit } from "./asker.ts";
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

const shops = ["ann", "bob"] as const;
const talliesCount = 3;
const lastCopies = 4;
const retryUsMax = 50_000;
/** The expiry of sessions: later than any clock gets in a run. */
const expiresAtMs = wallOriginMs + 3 * 86_400_000;

/** A user with one session. */
interface SessionUser {
  readonly name: string;
  readonly batches: Batch[];
  end: "not asked" | "asked" | "done";
}

/** A batch of a session. It adds one to counters that only it uses. */
interface Batch {
  readonly user: SessionUser;
  readonly keys: readonly string[];
  readonly command: SessionCommand;
  /** True if the batch was acknowledged before the end of its session was requested. */
  isAcknowledged: boolean;
}

const addOne = (key: string): Extract<Operation, { type: "add" }> => ({ type: "add", ...named(key), delta: 1 });

function nextBatch(user: SessionUser, suffixes: readonly string[]): Batch {
  const number = user.batches.length + 1;
  const keys = suffixes.map((suffix) => `${user.name} ${number}${suffix}`);
  const session = ownedId(user.name, bytesOf("session"));
  const operations = keys.map(addOne);
  const command = { type: "session", session, expiresAtMs, number, lowestOpen: 1, operations } as const;
  const batch = { user, keys, command, isAcknowledged: false };
  user.batches.push(batch);
  return batch;
}

export class UserWorkload implements MixedWorkload {
  readonly #options: WorkloadOptions;
  readonly #tallies = Array.from({ length: talliesCount }, (_, number) => new Tally(`{orders ${number}}`));
  /** The requests of the shops whose replies are stored. */
  readonly #stored: Omit<AnsweredRequest, "splits" | "merges">[] = [];
  /** Keys that a user at its limit has tried to create, or that were refused for a shortage. */
  readonly #refusedKeys: string[] = [];
  /** The users with a session. The last one is in use. */
  readonly #sessionUsers: SessionUser[] = [];
  /** A batch from the beginning of the run, whose session never ends. */
  #firstBatch: Batch | undefined;
  #requests = 0;

  constructor(options: WorkloadOptions) {
    this.#options = options;
    this.#addSessionUser();
  }

  step(): Promise<void> {
    if (this.#firstBatch === undefined) return this.#sendFirstBatch();
    const draw = this.#options.random.below(12);
    if (draw < 3) return this.#orderTwice();
    if (draw < 6) return this.#tryNewKey();
    if (draw < 7) return this.#repeatAtLimit();
    if (draw < 9) return this.#send(nextBatch(this.#sessionUsers.at(-1) as SessionUser, ["a", "b"]));
    return draw < 11 ? this.#sendLateCopy() : this.#endSessions();
  }

  /** Ends the sessions and sends the last late copies, after all restarts, moves and splits. */
  async finish(): Promise<void> {
    if (this.#firstBatch !== undefined) await this.#isApplied(this.#firstBatch);
    await this.#endSessions();
    await Promise.all(Array.from({ length: lastCopies }, () => this.#sendLateCopy()));
  }

  #any<Item>(items: readonly Item[]): Item | undefined {
    return items[this.#options.random.below(Math.max(1, items.length))];
  }

  /** Both shops send the same request with the same idempotency key, at the same time. */
  async #orderTwice(): Promise<void> {
    const { asker, effects } = this.#options;
    const name = `order${this.#requests++}`;
    const tallies = [...new Set([0, 1].map(() => this.#any(this.#tallies) as Tally))];
    const additions = tallies.map(({ key }) => addOne(key));
    const command = transaction("all", additions);
    // Counters that exist can be changed by a user that gets no new keys.
    const exhausted = tallies.every(({ acknowledged }) => acknowledged > 0) ? resourceBits.keys : 0;
    const orders = shops.map(async (shop) => {
      const user = { name: shop, exhausted: shop === "bob" ? exhausted : 0 };
      for (const tally of tallies) tally.begun += 1;
      const outcome = await asker.askUntilKnown(name, command, user);
      check(outcome.type === "array", "reply-differs", () => `${name} of ${shop} answered ${outcomeText(outcome)}`);
      for (const [at, tally] of tallies.entries()) tally.raisedTo(numberOf(outcome.items[at]));
      this.#stored.push({ name, command, user, outcome });
      return outcomeText(outcome);
    });
    const [first, second] = await Promise.all(orders);
    check(first !== second, "reply-differs", () => `both shops got ${first} for ${name}`);
    effects.count("idempotency key of two users");
  }

  /**
   * Checks that a user at its limit cannot create a key. The key is either in the slot of a counter that the request
   * reads, so that it may have to wait for a transaction, or in another slot.
   */
  async #tryNewKey(): Promise<void> {
    const { asker, random, effects } = this.#options;
    const name = `new${this.#requests++}`;
    const tally = this.#any(this.#tallies) as Tally;
    const key = random.chance(1, 2) ? `${tally.key}${name}` : name;
    this.#refusedKeys.push(key);
    const command = random.chance(1, 4)
      ? addOne(key)
      : transaction("all", [{ type: "get", ...named(tally.key) }, addOne(tally.key), addOne(key)]);
    const outcome = await asker.repeat({ name, command, user: { name: "bob", exhausted: resourceBits.keys } });
    check(isUserLimit(outcome), "bounds", () => `a user at its limit got ${outcomeText(outcome)} for a new key`);
    effects.count("user refused at its limit");
  }

  async #repeatAtLimit(): Promise<void> {
    const first = this.#any(this.#stored);
    if (first?.user === undefined) return;
    const user = { ...first.user, exhausted: resourceBits.idempotencyKeys | resourceBits.replyBytes };
    const before = outcomeText(first.outcome);
    const again = outcomeText(await this.#options.asker.repeat({ ...first, user }));
    check(again === before, "retry-differs", () => `${first.name} answered ${before}, and at the limit ${again}`);
  }

  #addSessionUser(): void {
    this.#sessionUsers.push({ name: `app${this.#sessionUsers.length}`, batches: [], end: "not asked" });
  }

  #sendFirstBatch(): Promise<void> {
    this.#firstBatch = nextBatch({ name: "first", batches: [], end: "not asked" }, ["a", "b", "c", "d"]);
    return this.#send(this.#firstBatch);
  }

  async #send(batch: Batch): Promise<void> {
    batch.isAcknowledged = (await this.#isApplied(batch)) && batch.user.end === "not asked";
  }

  async #sendLateCopy(): Promise<void> {
    const batch = this.#any(this.#sessionUsers.flatMap(({ batches }) => batches));
    if (batch === undefined) return;
    const mustBeRefused = batch.isAcknowledged && batch.user.end === "done";
    const isApplied = await this.#isApplied(batch);
    if (!mustBeRefused) return;
    check(!isApplied, "reply-differs", () => `the ended session of ${batch.user.name} is accepted`);
    this.#options.effects.count("ended session refused");
  }

  /** Sends a batch until it is answered. Returns false if its session has been ended. */
  async #isApplied({ user, keys, command, isAcknowledged }: Batch): Promise<boolean> {
    // A shard that the session had not used does not know of its end, and then the batch stays in doubt. A server
    // refuses it before the log.
    const outcome = await this.#untilAnswered(command, () => user.end === "done" && !isAcknowledged);
    if (outcome === undefined) return false;
    const text = (): string => `batch ${command.number} of ${user.name} answered ${outcomeText(outcome)}`;
    if (outcome.type === "error") {
      check(outcome.code === "SESSION_EXPIRED" && user.end !== "not asked", "reply-differs", text);
      return false;
    }
    const replies = itemsOf(itemsOf(outcome)[2] as OutcomeValue);
    check(replies.length === keys.length, "reply-differs", text);
    for (const [at, reply] of replies.entries()) {
      // A session remembers a refusal, so no copy of the batch may create the key.
      if (this.#options.asker.mayBeShortage(reply)) this.#refusedKeys.push(keys[at] as string);
      else check(numberOf(reply) === 1, "applied-too-often", text);
    }
    return true;
  }

  async #endSessions(): Promise<void> {
    const user = this.#sessionUsers.at(-1) as SessionUser;
    if (user.batches.length === 0) return;
    this.#addSessionUser();
    user.end = "asked";
    await this.#options.asker.insist({ type: "endSessions", database: null, owner: user.name });
    user.end = "done";
  }

  /** Sends a command until it is answered. Returns undefined if `givesUp` returns true first. */
  async #untilAnswered(command: SessionCommand, givesUp: () => boolean): Promise<OutcomeValue | undefined> {
    const { asker } = this.#options;
    for (;;) {
      const answer = await asker.ask(command);
      if (!(answer instanceof QuipuError) && !isRetriable(answer)) return answer;
      if (givesUp()) return undefined;
      await asker.pause(retryUsMax);
    }
  }

  checkState(read: ReadState, machines: readonly CounterMachine[]): void {
    const valueOf = (key: string): number => numberOf(read({ type: "get", ...named(key) }));
    for (const tally of this.#tallies) tally.checkState(read);
    for (const key of this.#refusedKeys) check(valueOf(key) === 0, "bounds", () => `${key} was refused, and exists`);
    for (const { keys, isAcknowledged } of this.#sessionUsers.flatMap(({ batches }) => batches)) {
      for (const key of keys) {
        check(valueOf(key) <= 1, "applied-too-often", () => `${key} is ${valueOf(key)}`);
        const mustExist = isAcknowledged && !this.#refusedKeys.includes(key);
        check(valueOf(key) === 1 || !mustExist, "acknowledged-lost", () => `${key} does not exist`);
      }
    }
    this.#checkUsage(machines);
  }

  /**
   * Checks the usage counts of users. They are not stored, so every start, snapshot and split must compute them again.
   */
  #checkUsage(machines: readonly CounterMachine[]): void {
    for (const name of shops) {
      let counted = 0;
      for (const machine of machines) {
        const search = new UsageSearch([{ name, prefixes: [] }], 0);
        while (machine.search(search));
        counted += search.usage[0]?.idempotencyKeys ?? 0;
      }
      const stored = this.#stored.filter(({ user }) => user?.name === name).length;
      // A merge can bring a second copy of a key, which counts until their files are compacted.
      const isRight = this.#options.effects.get("merge announced") > 0 ? counted >= stored : counted === stored;
      check(isRight, "bounds", () => `${name} has ${stored} idempotency keys, and ${counted} are counted`);
    }
  }
}
