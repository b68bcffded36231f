/**
 * The books: each turn is a new customer, who pays, streams a job over the ends of windows, and meanwhile changes its
 * period and gets a refund. Every read must show all acknowledged usage, and each final window as it was seen before.
 */
import { namedResult, QuipuError } from "@quipu/core";
import {
  allWindows,
  type CounterMachine,
  type Erase,
  type Operation,
  type OutcomeValue,
  type ReadOperation,
  type Rule,
} from "@quipu/state";
import { eraseInSteps } from "quipudb/common/erase-customer";
import { check } from "../failure.ts";
import { millisecondPeriod, millisecondWindow } from "../model/windows.ts";
import { bytesOf, outcomeText, textOf } from "../text.ts";
import { onceNamed } from "./asker.ts";
import {
  itemsOf,
  type MixedWorkload,
  named,
  numberOf,
  type ReadState,
  scriptCall,
  transaction,
  type WorkloadOptions,
} from "./workload.ts";

const paid = 100;
const promised = 40;
const estimate = 10;
const pauseUsMax = 250_000;
/** No window under the prefix `bill ` is dropped sooner. Those under `bill brief ` go after two periods. */
const keptMsMin = 400 * 200;
const erasingErrors: readonly string[] = ["HELD", "ABORTED", "OVERLOADED", "INDOUBT"];
const addToBoth = "redis.call('INCRBY', KEYS[1], ARGV[1]) return redis.call('INCRBY', KEYS[2], ARGV[1])";

/** The workload "quotas" sends these with its own rules. The windows or their number differ from one change to the next. */
export function bookRules(change: number): readonly Rule[] {
  const [window, keep] = [millisecondWindow(change % 4 < 2 ? 200 : 300), change % 2 === 0 ? 400 : 500];
  return [
    { database: 0, prefix: bytesOf("fund "), minimum: 0, overdraft: true },
    { database: 0, prefix: bytesOf("bill "), window, keep },
    { database: 0, prefix: bytesOf("bill brief "), keep: 2 },
  ];
}

/** What the clients know of a key under KEEP. */
interface Usage {
  readonly key: string;
  /** No shard had an earlier log time when the key was first used. */
  readonly sinceMs: number;
  acknowledged: number;
  sent: number;
  /** The ends of the windows that were seen as final, by their text. */
  readonly finals: Map<string, number>;
  /** True once erasing has begun. From then on, the key has all its windows or none. */
  isErased: boolean;
}

interface Customer {
  readonly tag: string;
  /** The prefix of its usage, with the tag. */
  readonly name: string;
  readonly credit: string;
  /** The second one may be in another slot, and is then not a key of the customer. */
  readonly usage: readonly [Usage, Usage];
  /** The credit that must be left at the end, with what has not started. */
  left: number;
}

type Settle = Extract<Operation, { readonly type: "settle" }>;

export class BookWorkload implements MixedWorkload {
  readonly #options: WorkloadOptions;
  readonly #logTimesMs: () => readonly number[];
  readonly #renewsZones: () => boolean;
  readonly #customers: Customer[] = [];
  readonly #erased: Usage[] = [];

  /** `logTimesMs` returns the log time of each shard. `renewsZones` is false until all nodes can do that. */
  constructor(options: WorkloadOptions, logTimesMs: () => readonly number[], renewsZones: () => boolean) {
    this.#renewsZones = renewsZones;
    this.#options = options;
    this.#logTimesMs = logTimesMs;
  }

  get #nowMs(): number {
    return Math.max(...this.#logTimesMs());
  }

  async open(): Promise<void> {
    const { asker, effects } = this.#options;
    while (effects.get("rules changed") === 0) await asker.pause(pauseUsMax);
  }

  async step(): Promise<void> {
    const { asker, random } = this.#options;
    // Many runs have only one customer.
    const hasVisit = this.#customers.length === 0 || random.chance(1, 3);
    const customer = this.#newCustomer();
    await Promise.all([this.#pay(customer), this.#meter(customer, "first")]);
    const job = random.chance(1, 2) ? `stream ${customer.tag}` : `stream ${customer.tag.slice(1, -1)}`;
    const how = { lifetimeMs: random.chance(1, 5) ? 300 : 5_000, owner: null, upTo: false, spread: null };
    await asker.insist({ type: "hold", ...named(job), ...how, amounts: amountsOf(customer, estimate) }, "HOLD_ENDED");
    const later = <Result>(action: () => Promise<Result>): Promise<Result> => asker.pause(2 * pauseUsMax).then(action);
    const revocation = { type: "revoke", ...grantOf(customer, "paid"), isChargeback: random.chance(1, 3) } as const;
    const [used, first] = await Promise.all([
      this.#stream(customer, job),
      later(() => asker.insist(revocation)),
      later(() => this.#meter(customer, "second")),
      later(() => this.#changePeriod(customer)),
      later(() => this.#read(customer)),
      hasVisit && this.#outliveCounter(customer),
    ]);
    await this.#checkRefund(customer, revocation, first, used);
    await (random.chance(1, 3) ? this.#scan() : this.#read(customer));
    if (random.chance(1, 3)) await this.#erase(customer);
  }

  async finish(): Promise<void> {
    await this.#scan();
  }

  #newCustomer(): Customer {
    const { random } = this.#options;
    const bare = `payer ${this.#customers.length}`;
    const [tag, prefix] = [`{${bare}}`, random.chance(1, 4) ? "bill brief " : "bill "];
    const anywhere = (): string => (random.chance(1, 2) ? tag : bare);
    const usage = [this.#newUsage(`${prefix}${tag}`), this.#newUsage(`${prefix}${anywhere()} team`)] as const;
    const customer = { tag, name: `${prefix}${tag}`, credit: `fund ${anywhere()}`, usage, left: 0 };
    this.#customers.push(customer);
    return customer;
  }

  #newUsage(key: string): Usage {
    const sinceMs = Math.min(...this.#logTimesMs());
    return { key, sinceMs, acknowledged: 0, sent: 0, finals: new Map(), isErased: false };
  }

  /** One payment, credit that starts later, and a payment whose refund may overtake it. */
  async #pay(customer: Customer): Promise<void> {
    const { asker, random, effects } = this.#options;
    const payment = (id: string, amount: number): Operation => {
      return { type: "grant", ...grantOf(customer, id), amount, expiresAtMs: null };
    };
    await asker.insist(payment("paid", paid));
    const startsAtMs = this.#nowMs + (random.chance(1, 2) ? 300 : 3_000);
    const [revoked] = await Promise.all([
      asker.insist({ type: "revoke", ...grantOf(customer, "mistake"), isChargeback: false }),
      asker.insist(payment("mistake", 1_000)),
      asker.insist({
        type: "grant",
        ...grantOf(customer, "promised"),
        amount: promised,
        expiresAtMs: null,
        startsAtMs,
      }),
    ]);
    if (revokedOf(revoked).amount === 0) effects.count("grant revoked before it came");
    customer.left = paid + promised;
  }

  /** Adds to both keys without a hold. */
  async #meter({ tag, usage }: Pick<Customer, "tag" | "usage">, id: string): Promise<void> {
    const { asker, random } = this.#options;
    const [delta, keys] = [1 + random.below(5), usage.map(({ key }) => key)];
    const additions = keys.map((key) => ({ type: "add", ...named(key), delta }) as const);
    const command = random.chance(1, 2) ? scriptCall(addToBoth, keys, [`${delta}`]) : transaction("all", additions);
    for (const each of usage) each.sent += delta;
    const outcome = await asker.askUntilKnown(`${id} use of ${tag}`, command);
    if (asker.mayBeShortage(outcome)) for (const each of usage) each.sent -= delta;
    else for (const each of usage) each.acknowledged += delta;
  }

  /** Lets the hold grow, books parts, and ends it. Returns the total that is booked. */
  async #stream(customer: Customer, job: string): Promise<number> {
    const { asker, random, effects } = this.#options;
    const settle = (total: number, step?: Settle["step"]): Settle => {
      const amounts = amountsOf(customer, total);
      return { type: "settle", ...named(job), step, amounts, counters: [], indexes: [], parts: 0 };
    };
    let booked = 0;
    // Only a release depends on exactly which parts were booked. Totals need no idempotency key otherwise.
    const isReleased = random.chance(1, 4);
    let sent = 0;
    const book = async (total: number, step?: "part"): Promise<void> => {
      for (const each of customer.usage) each.sent += total - sent;
      sent = total;
      const command = settle(total, step);
      const needsKey = isReleased || step === undefined;
      const outcome = await (needsKey
        ? asker.askUntilKnown(`${job} ${step ?? "end"} ${total}`, command)
        : asker.insist(command, "HOLD_ENDED"));
      if (step !== undefined && outcomeText(outcome) === "e:HOLD_ENDED") return;
      check(outcome.type === "array", "reply-differs", () => `a total of ${job} got ${outcomeText(outcome)}`);
      for (const each of customer.usage) each.acknowledged += total - booked;
      booked = total;
      if (itemsOf(outcome).at(-1)?.type === "array") effects.count("closed window settled");
      if (step !== undefined && asker.isOverShards(command)) effects.count("hold streamed over shards");
    };
    for (let round = 1; round <= 2; round++) {
      await Promise.all([
        book(sent + 1 + random.below(estimate), "part"),
        asker.insist(settle((round + 1) * estimate, "grow"), "HOLD_ENDED", "OUT_OF_BOUNDS"),
      ]);
      await asker.pause(pauseUsMax);
    }
    if (!isReleased) await book(sent + random.below(2 * estimate));
    else await asker.insist({ type: "release", ...named(job), parts: 0 }, "HOLD_ENDED");
    for (const each of customer.usage) each.sent -= sent - booked;
    return booked;
  }

  /** Runs a job that also holds a counter which expires meanwhile, perhaps on another shard. */
  async #outliveCounter({ tag, usage: [usage] }: Customer): Promise<void> {
    const { asker, effects } = this.#options;
    const [job, session] = [named(`visit ${tag}`), named(`session ${tag.slice(1, -1)}`)];
    const how = { condition: "ifAbsent", returnPrevious: false, expiry: { type: "in", ms: 200 } } as const;
    await asker.insist({ type: "set", ...session, value: bytesOf("0"), ...how });
    const amounts = [bytesOf(usage.key), session.key].map((key) => ({ key, delta: 1 }));
    const terms = { lifetimeMs: 5_000, owner: null, upTo: false, spread: null };
    await asker.insist({ type: "hold", ...job, ...terms, amounts }, "HOLD_ENDED");
    await asker.pause(pauseUsMax, 150_000);
    usage.sent += 1;
    const settle = { type: "settle", ...job, amounts, counters: [], indexes: [], parts: 0 } as const;
    let outcome = await asker.askUntilKnown(`end of visit ${tag}`, settle);
    // The upgrade is not finished yet.
    if (outcomeText(outcome) === "e:GONE")
      outcome = await asker.askUntilKnown(`rest of visit ${tag}`, { ...settle, amounts: amounts.slice(0, 1) });
    check(outcome.type === "array", "reply-differs", () => `the visit of ${tag} got ${outcomeText(outcome)}`);
    usage.acknowledged += 1;
    if (outcomeText(outcome).includes("nil")) effects.count("hold settled past a gone counter");
  }

  async #changePeriod({ name }: Customer): Promise<void> {
    const { asker, random, effects } = this.#options;
    const period = millisecondPeriod(150 + random.below(300), random.below(150));
    if (random.chance(2, 3)) await asker.insist({ type: "setPeriod", ...named(name), period });
    if (this.#renewsZones() && numberOf(await asker.insist({ type: "renewZone", ...named(name), period })) === 1)
      effects.count("zone renewed");
    if (random.chance(1, 3)) return;
    const renewal = { type: "newPeriod", ...named(name), id: bytesOf("upgrade") } as const;
    const replies = await Promise.all([asker.insist(renewal), asker.insist(renewal)]);
    const count = replies.filter((reply) => numberOf(namedResult("period", itemsOf(reply)).isNew) === 1).length;
    check(count <= 1, "applied-too-often", () => `${name} got a new period twice for one id`);
    effects.count("new period started");
  }

  /** Repeats the revocation until nothing of the grant is held. The rest of the credit must then add up. */
  async #checkRefund(customer: Customer, revocation: Operation, first: OutcomeValue, used: number): Promise<void> {
    const { asker, effects } = this.#options;
    const before = revokedOf(first);
    let last = revokedOf(await asker.insist(revocation));
    for (; last.held > 0; last = revokedOf(await asker.insist(revocation))) await asker.pause(pauseUsMax);
    const { revoked, spent, charged } = last;
    const isRight = revoked + spent === paid && spent >= before.spent && spent <= before.spent + before.held;
    const text = (): string => `${customer.credit} was refunded as ${JSON.stringify([before, last])}, and used ${used}`;
    check(isRight && spent <= used, "books", text);
    customer.left -= used + revoked + charged;
    if (before.held > 0) effects.count("held grant revoked");
    if (charged > 0) effects.count("grant charged back");
    this.#checkCredit(customer, await asker.insist({ type: "info", ...named(customer.credit) }));
  }

  #checkCredit({ credit, left }: Customer, info: OutcomeValue): void {
    const { value, grants } = namedResult("info", itemsOf(info));
    const listed = (grants === undefined ? [] : itemsOf(grants)).map((each) =>
      namedResult("listedGrant", itemsOf(each)),
    );
    const waiting = listed.filter(({ startsAtMs }) => startsAtMs?.type === "integer");
    const all = waiting.reduce((sum, grant) => sum + numberOf(grant.left), numberOf(value));
    check(all === left, "books", () => `${credit} must have ${left}, and has ${outcomeText(info)}`);
    if (waiting.length > 0) this.#options.effects.count("grant waited for its start");
  }

  /** Reads one key, or the whole customer. */
  async #read({ name, tag, usage }: Customer): Promise<void> {
    const { random } = this.#options;
    if (random.chance(1, 2)) return await this.#readKey(usage[1]);
    const verifiers = usage.filter(({ key }) => key.includes(tag)).map((each) => this.#expectAmong(each));
    const reply = await this.#ask({ type: "customer", ...named(random.chance(1, 2) ? name : tag), range: allWindows });
    for (const verify of verifiers) verify(itemsOf(namedResult("customer", itemsOf(reply)).keys ?? reply));
  }

  async #readKey(usage: Usage): Promise<void> {
    const verify = this.#expect(usage);
    verify(await this.#ask({ type: "windows", ...named(usage.key), range: allWindows }));
  }

  /** Reads the windows of all customers, each page at another node. */
  async #scan(): Promise<void> {
    const { random, effects } = this.#options;
    const verifiers = this.#customers.flatMap(({ usage }) => usage.map((each) => this.#expectAmong(each)));
    const scan = { type: "scan", database: 0, pattern: bytesOf("bill *"), range: allWindows } as const;
    const found: OutcomeValue[] = [];
    let cursor = 0;
    do {
      const [next, page] = itemsOf(await this.#ask({ ...scan, cursor, count: 10 + random.below(100) }));
      found.push(...(page === undefined ? [] : itemsOf(page)));
      cursor = numberOf(next);
    } while (cursor !== 0);
    for (const verify of verifiers) verify(found);
    if (found.length > 0) effects.count("windows scanned");
  }

  async #erase(customer: Customer): Promise<void> {
    const { asker, random, effects } = this.#options;
    const { tag, name, credit, usage } = customer;
    // These make more pages, and their windows close between the steps.
    const more = [this.#newUsage(`${name} east`), this.#newUsage(`${name} west`)] as const;
    await this.#meter({ tag, usage: more }, "last");
    const erased = [...usage, ...more].filter(({ key }) => key.includes(tag));
    for (const each of erased) each.isErased = true;
    const step = random.chance(1, 5) ? undefined : { cursor: 0, erased: 0, count: 1 + random.below(2) };
    const { count, isExact } = await this.#eraseUntilDone({ type: "erase", ...named(tag), step }, erased);
    const credits = Number(credit.includes(tag));
    const used = erased.filter((each) => each.acknowledged > 0 && keepsAll(each, this.#nowMs));
    const [least, most] = [isExact ? credits + used.length : 0, credits + erased.length];
    check(
      count >= least && count <= most,
      "books",
      () => `${tag} had ${least} to ${most} keys, and ${count} were erased`,
    );
    if (credits > 0) customer.left = 0;
    // The id has outlived the customer, or the credit would be wrong at the end.
    await asker.insist({ type: "grant", ...grantOf(customer, "paid"), amount: paid, expiresAtMs: null });
    this.#erased.push(...erased);
    effects.count("customer erased");
  }

  /** Sends each step to another node, and reads keys in between. The count is exact unless an attempt was interrupted. */
  async #eraseUntilDone(first: Erase, keys: readonly Usage[]): Promise<{ count: number; isExact: boolean }> {
    const { asker, random, effects } = this.#options;
    const hasKey = random.chance(2, 3);
    let [refusals, isExact] = [0, true];
    const send = async (command: Erase): Promise<{ readonly outcome: OutcomeValue }> => {
      if (command !== first) {
        await asker.pause(pauseUsMax / 5);
        if (random.chance(1, 2)) await this.#readKey(keys[random.below(keys.length)] as Usage);
      }
      // An idempotency key repeats a refusal.
      const name = `erasing ${refusals} of ${textOf(first.key)}`;
      const outcome = await asker.ask(hasKey ? onceNamed(name, command) : command);
      if (outcome instanceof QuipuError) throw outcome;
      const isExpected = outcome.type !== "error" || erasingErrors.includes(outcome.code);
      check(isExpected, "reply-differs", () => `${name} got ${outcomeText(outcome)}`);
      if (outcome.type === "integer" && command !== first) effects.count("customer erased in steps");
      return { outcome };
    };
    for (; ; await asker.pause(pauseUsMax)) {
      const outcome = await eraseInSteps(first, send).then(
        (answer) => answer.outcome,
        (error: unknown) => {
          if (!(error instanceof QuipuError)) throw error;
        },
      );
      if (outcome?.type === "integer") return { count: numberOf(outcome), isExact };
      // The parts of an expired hold end a moment after it.
      if (outcome?.type === "error" && outcome.code === "HELD") refusals += 1;
      else isExact = false;
    }
  }

  async #ask(read: ReadOperation): Promise<OutcomeValue> {
    const { asker } = this.#options;
    for (; ; await asker.pause(pauseUsMax)) {
      const answer = await asker.read(read);
      if (answer instanceof QuipuError) continue;
      check(answer.type === "array", "reply-differs", () => `${read.type} answered ${outcomeText(answer)}`);
      return answer;
    }
  }

  /** Like `#expect`, for a list of keys. It leaves out those without windows. */
  #expectAmong(usage: Usage): (keys: readonly OutcomeValue[]) => void {
    const verify = this.#expect(usage);
    return (keys) => {
      const own = keys.filter((each) => wordOf(itemsOf(each)[0]) === usage.key);
      check(own.length <= 1, "scan", () => `${usage.key} is listed ${own.length} times`);
      verify(own[0]);
    };
  }

  /** Notes what is known before a read is sent. Returns the function that checks its result `keyWindows`. */
  #expect(usage: Usage): (result: OutcomeValue | undefined, nowMs?: number) => void {
    const [{ key, acknowledged }, finals] = [usage, [...usage.finals]];
    return (result, nowMs = this.#nowMs) => {
      const { sinceMs, windows } = namedResult("keyWindows", result === undefined ? [] : itemsOf(result));
      const completeAfterMs = keepsAll(usage, nowMs) ? 0 : sinceMs === undefined ? Infinity : numberOf(sinceMs);
      const listed = windows === undefined ? [] : itemsOf(windows);
      if (usage.isErased && listed.length === 0) return;
      const text = (problem: string) => () => `${key} ${problem}: ${listed.map(outcomeText).join(" ")}`;
      const texts = new Set(listed.map(outcomeText));
      let dropped = 0;
      for (const [final, endMs] of finals.filter(([each]) => !texts.has(each))) {
        check(endMs <= completeAfterMs, "books", text(`had the final window ${final}, and now has`));
        dropped += 1;
      }
      let sum = 0;
      for (const window of listed) {
        const { endMs, used, state } = namedResult("listedWindow", itemsOf(window));
        sum += numberOf(used);
        if (wordOf(state) === "final") usage.finals.set(outcomeText(window), numberOf(endMs));
      }
      check(sum <= usage.sent, "applied-too-often", text(`has used at most ${usage.sent}, and has`));
      if (completeAfterMs < usage.sinceMs)
        check(sum >= acknowledged, "acknowledged-lost", text(`has used ${acknowledged}, and has only`));
      if (finals.length > dropped) this.#options.effects.count("final window read");
      if (dropped > 0) this.#options.effects.count("window dropped");
    };
  }

  checkState(read: ReadState, machines: readonly CounterMachine[]): void {
    const nowMs = Math.max(...machines.map(({ logTimeMs }) => logTimeMs));
    for (const customer of this.#customers) {
      const info = read({ type: "info", ...named(customer.credit) });
      if (!isInDoubt(info)) this.#checkCredit(customer, info);
      for (const usage of customer.usage) {
        const result = read({ type: "windows", ...named(usage.key), range: allWindows });
        if (!isInDoubt(result)) this.#expect(usage)(result, nowMs);
      }
    }
    for (const { key } of this.#erased) {
      const result = read({ type: "windows", ...named(key), range: allWindows });
      const isEmpty = isInDoubt(result) || outcomeText(result).endsWith("[]]");
      check(isEmpty, "books", () => `${key} was erased, and has ${outcomeText(result)}`);
    }
  }
}

/** True if no window of the key can have been dropped yet. */
function keepsAll({ key, sinceMs }: Usage, nowMs: number): boolean {
  return !key.startsWith("bill brief ") && nowMs < sinceMs + keptMsMin;
}

/** True if a read was refused, because its answer depends on a jump of the clocks that is not trusted yet. */
function isInDoubt(outcome: OutcomeValue): boolean {
  return outcome.type === "error" && outcome.detail?.type === "timeInDoubt";
}

function grantOf({ credit }: Customer, id: string): ReturnType<typeof named> & { readonly id: Uint8Array } {
  return { ...named(credit), id: bytesOf(id) };
}

function amountsOf({ credit, usage }: Customer, total: number): { key: Uint8Array; delta: number }[] {
  return [{ key: bytesOf(credit), delta: -total }, ...usage.map(({ key }) => ({ key: bytesOf(key), delta: total }))];
}

function revokedOf(outcome: OutcomeValue): Record<"amount" | "revoked" | "held" | "spent" | "charged", number> {
  const {
    amount = 0,
    revoked = 0,
    held = 0,
    spent = 0,
    charged = 0,
  } = namedResult("revoke", itemsOf(outcome).map(numberOf));
  return { amount, revoked, held, spent, charged };
}

function wordOf(outcome: OutcomeValue | undefined): string {
  return outcome?.type === "bytes" ? textOf(outcome.value) : "";
}
