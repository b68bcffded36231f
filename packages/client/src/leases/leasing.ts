/** Runs the lessees of one client: it gives them their inputs, and has the keeper of passes carry out their effects. */
import type { Clock } from "@quipu/core";
import type { Admission, MeterAmounts, Pairs } from "../passes/decision.ts";
import { amountPairs, attributePairs, checkCustomer, entriesOf, noPairs } from "../passes/input.ts";
import { type AdmitOptions, type Book, checkAdmitOptions, type Passes, type PassKeeper } from "../passes/keeper.ts";
import { Pass } from "../passes/pass.ts";
import type { UnbookedPass } from "../passes/unbooked.ts";
import { type Ask, type LeaseFailpoint, type LeaseInput, leaseMs, Lessee, type Moment } from "./lessee.ts";
import { LocalWork } from "./local-work.ts";
import { type Remembered, RememberedDecision } from "./remembered-decision.ts";

/**
 * The most customers that are watched at a time, each for a second or two. It bounds the memory, at about a kilobyte each. A
 * hot customer soon finds a free place.
 */
export const watchedMax = 8_192;
const tickMs = 250;
/** Later, a lease would be of no use. */
const askTimeoutMs = leaseMs - 1_000;

/** A customer with one value of each attribute. */
interface Entry {
  readonly book: Book;
  readonly admission: Admission;
  readonly lessee: Lessee<Remembered, Remembered>;
}

type LeaseClock = Pick<Clock, "monotonicMs" | "wallMs" | "setTimer">;

export class Leasing implements Passes {
  readonly #keeper: PassKeeper;
  readonly #clock: LeaseClock;
  readonly #failpoint: LeaseFailpoint | undefined;
  readonly #entries = new Map<string, Entry>();
  /** The work that has had usage since the last tick, and since the one before. */
  #working: readonly [LocalWork[], LocalWork[]] = [[], []];
  #cancelTimer: (() => void) | undefined = undefined;
  #isClosed = false;

  constructor(keeper: PassKeeper, clock: LeaseClock, failpoint?: LeaseFailpoint) {
    this.#keeper = keeper;
    this.#clock = clock;
    this.#failpoint = failpoint;
  }

  /** The number of customers in memory. */
  get size(): number {
    return this.#entries.size;
  }

  admit(book: Book, customer: string, use: MeterAmounts, options: AdmitOptions): Promise<Pass> {
    const mayBeLocal = (options as AdmitOptions | null)?.local === true && options.id === undefined && !this.#isClosed;
    if (!mayBeLocal || options.signal?.aborted === true) return this.#keeper.admit(book, customer, use, options);
    try {
      return this.#admitLocally(book, customer, use, options);
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  #admitLocally(book: Book, customer: string, amounts: MeterAmounts, options: AdmitOptions): Promise<Pass> {
    checkAdmitOptions(options);
    checkCustomer(customer);
    const now = this.#now();
    const entry = this.#entryOf(book, customer, attributePairs(options.per), now);
    if (entry === undefined) return this.#keeper.admit(book, customer, amounts, options);
    const use = amountPairs(amounts, "use");
    const estimate = amountPairs(options.estimate, "estimate");
    const answer = this.#step(entry, { type: "request", use, estimate }, now);
    if (answer !== undefined) {
      const work = answer.pass.allowed ? this.#workOf(book, entry, options) : undefined;
      return Promise.resolve(new Pass(entry.admission, new RememberedDecision(answer, now.monotonicMs), work));
    }
    return this.#keeper.admit(book, customer, amounts, options).then((pass) => {
      // An entry that was forgotten meanwhile gets no ticks.
      if (pass.outage !== undefined || this.#entries.get(keyOf(entry.admission)) !== entry) return pass;
      const later = this.#now();
      if (pass.allowed) this.#step(entry, { type: "admitted", use, estimate }, later);
      else {
        const refusal = { pass, atMs: later.monotonicMs };
        const retryAtMs = now.monotonicMs + rememberedMsOf(pass);
        this.#step(entry, { type: "refused", use, estimate, refusal, retryAtMs }, later);
      }
      return pass;
    });
  }

  #now(): Moment {
    return { monotonicMs: this.#clock.monotonicMs(), wallMs: this.#clock.wallMs() };
  }

  #entryOf(book: Book, customer: string, per: Pairs, now: Moment): Entry | undefined {
    const { prefix } = book;
    const key = keyOf({ prefix, customer, per });
    const known = this.#entries.get(key);
    if (known !== undefined || this.#entries.size >= watchedMax) return known;
    const admission = { prefix, customer, per, id: "", atMs: 0, forMs: leaseMs, use: noPairs, estimate: noPairs };
    const entry = { book, admission, lessee: new Lessee<Remembered, Remembered>(now, this.#failpoint) };
    this.#entries.set(key, entry);
    this.#startTimer();
    return entry;
  }

  #workOf(book: Book, entry: Entry, options: AdmitOptions): LocalWork {
    return new LocalWork({
      newJob: () => this.#keeper.localJob(book, entry.admission, options),
      book: (totals) => this.#step(entry, { type: "usage", totals }, this.#now()) !== undefined,
      watch: (work) => {
        if (this.#isClosed) return work.handOver();
        this.#working[0].push(work);
        this.#startTimer();
      },
    });
  }

  /** Returns the lease that has taken the input's amounts, or the refusal that answers it. */
  #step(entry: Entry, input: LeaseInput<Remembered, Remembered>, now: Moment): Remembered | undefined {
    let answer: Remembered | undefined;
    for (const effect of entry.lessee.step(input, now)) {
      if (effect.type === "spend") answer = effect.grant;
      else if (effect.type === "refuse") answer = effect.refusal;
      else if (effect.type === "ask") this.#ask(entry, effect.ask);
      else effect.grant.pass.finishWith(effect.totals);
    }
    return answer;
  }

  #ask(entry: Entry, ask: Ask): void {
    const { customer, per } = entry.admission;
    const options = {
      per: Object.fromEntries(entriesOf<string>(per)),
      estimate: Object.fromEntries(entriesOf<number>(ask.estimate)),
      forMs: leaseMs,
      timeoutMs: askTimeoutMs,
      // It is never renewed.
      idleMs: 1,
      isLease: true,
    };
    const answered = (pass: Pass | undefined): void => {
      const limits = pass?.leasedLimits;
      if (pass?.allowed !== true || limits === undefined)
        return void this.#step(entry, { type: "denied", ask, limits }, this.#now());
      if (this.#isClosed) return pass.finishWith(noPairs);
      const now = this.#now();
      this.#step(entry, { type: "granted", ask, grant: { pass, atMs: now.monotonicMs }, limits }, now);
    };
    // The requests themselves meet any error, when they go to the server.
    this.#keeper.admit(entry.book, customer, {}, options).then(answered, () => answered(undefined));
  }

  #startTimer(): void {
    this.#cancelTimer ??= this.#clock.setTimer(tickMs, () => {
      this.#cancelTimer = undefined;
      this.#tick();
      if (this.#entries.size + this.#working[1].length > 0) this.#startTimer();
    });
  }

  #tick(): void {
    const now = this.#now();
    const [recent, earlier] = this.#working;
    this.#working = [[], recent];
    for (const work of earlier) work.handOver();
    for (const [key, entry] of this.#entries) {
      this.#step(entry, { type: "tick" }, now);
      if (entry.lessee.isIdle(now)) this.#entries.delete(key);
    }
  }

  /** Gives the keeper all usage, and ends all leases. */
  giveBack(): void {
    const now = this.#now();
    for (const work of this.#working.flat()) work.handOver();
    for (const entry of this.#entries.values()) this.#step(entry, { type: "giveBack" }, now);
  }

  /** Call it before the keeper finishes its passes. */
  close(): void {
    this.#isClosed = true;
    this.#cancelTimer?.();
    this.giveBack();
    this.#entries.clear();
  }

  end(...call: Parameters<Passes["end"]>): Promise<void> {
    return this.#keeper.end(...call);
  }

  resend(pass: UnbookedPass): Promise<void> {
    return this.#keeper.resend(pass);
  }
}

/** Values have no braces or colons, so no two customers have the same key. */
function keyOf({ prefix, customer, per }: Pick<Admission, "prefix" | "customer" | "per">): string {
  let key = `${prefix}{${customer}}`;
  for (const part of per) key += `:${part}`;
  return key;
}

/** A slot may be free again at any moment. */
function rememberedMsOf(refusal: Pass): number {
  if (refusal.retryAfterMs === null) return Infinity;
  const needsTime = refusal.limits.some(
    (limit) => limit.isEnforced && limit.refusal !== null && limit.resetAfterMs !== null,
  );
  return needsTime ? refusal.retryAfterMs : 0;
}
