/**
 * Decides which requests of one customer a client admits by itself, and which leases it asks for (docs/design/leases.md).
 * It is a step function: time is an input, and the caller does the I/O. `Grant` and `Refusal` are the caller's own values.
 */
import type { LeasedLimit, Pairs } from "../passes/decision.ts";
import { amountMax } from "../passes/input.ts";
import { Demand } from "./demand.ts";

/** The lifetime of a lease on the server. */
export const leaseMs = 5_000;
/** Each lease is for about a second of use, and is in use for no longer. */
const useMs = 1_000;
/** One is in use, and the others last through a failover. */
const leasesMax = 3;
/** The share of a lease's time that the client uses. The rest is for clocks that run at different speeds. */
const usedShare = 0.9;
/** A lease costs two commands, so it must be good for more requests than this, and for more time. */
const requestsMin = 8;
const usableMsMin = 100;
/** The server gives at most a sixteenth of what is left, which is less by the time that a request arrives. */
const partsOfLeft = 20;
/** For this long, the client relies on what was left, and on a refusal. */
const memoryMs = 1_000;
const deniedPauseMs = 250;

export type LeaseFailpoint = "client-stops-late";

/** Only the wall clock notices that the machine was suspended, and only the monotonic one cannot be set back. */
export interface Moment {
  readonly monotonicMs: number;
  readonly wallMs: number;
}

/** A request for a lease. */
export interface Ask {
  readonly estimate: Pairs;
  readonly sentAt: Moment;
  /** False if the client did not know what was left. */
  readonly isInformed: boolean;
}

export interface Amounts {
  readonly use: Pairs;
  readonly estimate: Pairs;
}

export type LeaseInput<Grant, Refusal> =
  /** An application asks. If no effect answers it, the server has to. */
  | ({ readonly type: "request" } & Amounts)
  | ({ readonly type: "admitted" } & Amounts)
  | ({ readonly type: "refused"; readonly refusal: Refusal; readonly retryAtMs: number } & Amounts)
  /** Work that was admitted from a lease has used more. If no effect takes that, the server has to. */
  | { readonly type: "usage"; readonly totals: Pairs }
  | { readonly type: "granted"; readonly ask: Ask; readonly grant: Grant; readonly limits: readonly LeasedLimit[] }
  /** `limits` is undefined if there was no decision. */
  | { readonly type: "denied"; readonly ask: Ask; readonly limits: readonly LeasedLimit[] | undefined }
  /** A few times a second. */
  | { readonly type: "tick" }
  | { readonly type: "giveBack" };

export type LeaseEffect<Grant, Refusal> =
  | { readonly type: "spend"; readonly grant: Grant }
  | { readonly type: "refuse"; readonly refusal: Refusal }
  | { readonly type: "ask"; readonly ask: Ask }
  | { readonly type: "finish"; readonly grant: Grant; readonly totals: Pairs };

interface Share {
  readonly meter: string;
  readonly size: number;
  used: number;
}

interface Lease<Grant> {
  readonly shares: readonly Share[];
  readonly sentAt: Moment;
  readonly usableMs: number;
  readonly grant: Grant;
  /** The effects of a usual request, so that it allocates nothing. */
  readonly spending: readonly [{ readonly type: "spend"; readonly grant: Grant }];
  usedSinceMs: number | undefined;
}

const nothing: readonly never[] = [];

export class Lessee<Grant, Refusal> {
  readonly #failpoint: LeaseFailpoint | undefined;
  readonly #demand: Demand;
  /** The oldest first, which is the one in use. */
  readonly #leases: Lease<Grant>[] = [];
  /** The meters that the server has accepted. Any other would make the request for a lease fail. */
  readonly #meters = new Set<string>();
  #asked = 0;
  #pausedUntilMs = -Infinity;
  #known: { readonly limits: readonly LeasedLimit[]; readonly untilMs: number } | undefined = undefined;
  #refused: (Amounts & { readonly refusal: Refusal; readonly untilMs: number }) | undefined = undefined;

  constructor(now: Moment, failpoint?: LeaseFailpoint) {
    this.#demand = new Demand(now.monotonicMs);
    this.#failpoint = failpoint;
  }

  /** True if forgetting the customer loses nothing of importance. */
  isIdle({ monotonicMs }: Moment): boolean {
    const remembers = this.#refused !== undefined && monotonicMs < this.#refused.untilMs;
    return this.#leases.length + this.#asked === 0 && !remembers && this.#demand.isQuiet(monotonicMs, requestsMin);
  }

  step(input: LeaseInput<Grant, Refusal>, now: Moment): readonly LeaseEffect<Grant, Refusal>[] {
    switch (input.type) {
      case "request":
        return this.#request(input, now);
      case "admitted":
        for (let at = 0; at < input.use.length; at += 2) this.#meters.add(input.use[at] as string);
        return this.#refill([], now);
      case "refused": {
        const { use, estimate, refusal, retryAtMs } = input;
        this.#refused = { use, estimate, refusal, untilMs: Math.min(retryAtMs, now.monotonicMs + memoryMs) };
        return nothing;
      }
      case "usage": {
        const [lease] = this.#leases;
        this.#demand.add(input.totals, 0, now.monotonicMs);
        return lease !== undefined && takes(lease, input.totals) ? spend(lease, input.totals) : nothing;
      }
      case "granted":
        return this.#granted(input, now);
      case "denied":
        this.#answered(input.limits, now);
        if (input.limits === undefined) this.#pause(now.monotonicMs + memoryMs);
        else if (input.ask.isInformed) this.#pause(now.monotonicMs + deniedPauseMs);
        return this.#refill([], now);
      case "tick":
        return this.#tick(now);
      case "giveBack":
        return this.#leases.splice(0).map(finishOf);
    }
  }

  #request({ use, estimate }: Amounts, now: Moment): readonly LeaseEffect<Grant, Refusal>[] {
    let effects: LeaseEffect<Grant, Refusal>[] | undefined;
    // An estimate may be held for longer than a lease lasts.
    for (let lease = this.#leases[0]; lease !== undefined && estimate.length === 0; lease = this.#leases[0]) {
      const fit = this.#isUsable(lease, now) ? fitOf(lease, use) : "spent";
      if (fit === "never") break;
      if (fit === "fits") {
        lease.usedSinceMs ??= now.monotonicMs;
        this.#demand.add(use, 1, now.monotonicMs);
        const spending = spend(lease, use);
        return effects === undefined ? spending : [...spending, ...this.#refill(effects, now)];
      }
      (effects ??= []).push(finishOf(this.#leases.shift() as Lease<Grant>));
    }
    const refused = this.#refused;
    const isRefused =
      refused !== undefined &&
      now.monotonicMs < refused.untilMs &&
      isAtLeast(use, refused.use) &&
      isAtLeast(estimate, refused.estimate);
    if (isRefused) return [{ type: "refuse", refusal: refused.refusal }, ...(effects ?? nothing)];
    // It counts before it has an answer, so that a lease does not wait behind a flood of requests.
    if (estimate.length === 0) this.#demand.add(use, 1, now.monotonicMs);
    return this.#refill(effects ?? [], now);
  }

  #isUsable({ sentAt, usableMs }: Lease<Grant>, now: Moment): boolean {
    const ageMs = Math.max(now.monotonicMs - sentAt.monotonicMs, now.wallMs - sentAt.wallMs);
    return ageMs < usableMs + (this.#failpoint === "client-stops-late" ? leaseMs : 0);
  }

  #granted(
    { ask: { estimate, sentAt }, grant, limits }: Extract<LeaseInput<Grant, Refusal>, { readonly type: "granted" }>,
    now: Moment,
  ): readonly LeaseEffect<Grant, Refusal>[] {
    this.#answered(limits, now);
    // The server has counted its times from a later moment than `sentAt`.
    const windowsMs = limits.map(({ kind, resetAfterMs }) => (kind === "rate" ? leaseMs : (resetAfterMs ?? leaseMs)));
    const lastsMs = Math.min(leaseMs, ...windowsMs);
    const shares: Share[] = [];
    for (let at = 0; at < estimate.length; at += 2)
      shares.push({ meter: estimate[at] as string, size: estimate[at + 1] as number, used: 0 });
    const spending = [{ type: "spend", grant }] as const;
    const lease = { shares, sentAt, usableMs: usedShare * lastsMs, grant, spending, usedSinceMs: undefined };
    const leftMs = sentAt.monotonicMs + lease.usableMs - now.monotonicMs;
    // Until the window has ended, further leases would be as short.
    if (leftMs < usableMsMin) this.#pause(now.monotonicMs + Math.min(lastsMs, memoryMs));
    this.#leases.push(lease);
    return this.#refill([], now);
  }

  #answered(limits: readonly LeasedLimit[] | undefined, now: Moment): void {
    this.#asked--;
    if (limits === undefined) return this.#meters.clear();
    this.#known = { limits, untilMs: now.monotonicMs + 2 * memoryMs };
    for (const { meter } of limits) this.#meters.add(meter);
  }

  #pause(untilMs: number): void {
    this.#pausedUntilMs = Math.max(this.#pausedUntilMs, untilMs);
  }

  #tick(now: Moment): readonly LeaseEffect<Grant, Refusal>[] {
    const isQuiet = this.#demand.isQuiet(now.monotonicMs, requestsMin);
    const effects: LeaseEffect<Grant, Refusal>[] = [];
    for (const lease of this.#leases.splice(0)) {
      const isOld = now.monotonicMs - (lease.usedSinceMs ?? Infinity) >= useMs;
      if (isQuiet || isOld || !this.#isUsable(lease, now)) effects.push(finishOf(lease));
      else this.#leases.push(lease);
    }
    return isQuiet ? effects : this.#refill(effects, now);
  }

  /** Adds the requests for the leases that are missing. Without knowing what is left, it asks for one at a time. */
  #refill(effects: LeaseEffect<Grant, Refusal>[], now: Moment): readonly LeaseEffect<Grant, Refusal>[] {
    const nowMs = now.monotonicMs;
    if (nowMs < this.#pausedUntilMs || this.#meters.size === 0 || !this.#demand.isAbove(nowMs, 2 * requestsMin))
      return effects;
    const limits = this.#known !== undefined && nowMs < this.#known.untilMs ? this.#known.limits : undefined;
    const missing = Math.min(leasesMax - this.#leases.length, limits === undefined ? 1 : leasesMax) - this.#asked;
    if (missing <= 0) return effects;
    const estimate = this.#estimateUnder(limits ?? [], nowMs);
    if (estimate === undefined) this.#pause(nowMs + deniedPauseMs);
    for (let count = 0; estimate !== undefined && count < missing; count++) {
      this.#asked++;
      effects.push({ type: "ask", ask: { estimate, sentAt: now, isInformed: limits !== undefined } });
    }
    return effects;
  }

  /** Returns the amounts of one lease, or undefined if too little is left for one. */
  #estimateUnder(limits: readonly LeasedLimit[], nowMs: number): Pairs | undefined {
    const { requests, amounts } = this.#demand.of(this.#meters, nowMs);
    let share = 1;
    for (const { kind, meter, left, credit } of limits) {
      const room = left === null ? Infinity : (Number(left) + Number(credit ?? 0)) / partsOfLeft;
      const wanted = amounts.get(meter);
      if (kind === "slots") share = 0;
      else if (wanted !== undefined) share = Math.min(share, room / Math.max(1, wanted));
    }
    if (requests * share < requestsMin || amounts.size === 0) return undefined;
    return [...amounts].flatMap(([meter, amount]) => [meter, Math.max(1, Math.floor(amount * share))]);
  }
}

/** "never" means that a new lease of this size would not have room either. */
function fitOf({ shares }: Lease<unknown>, use: Pairs): "fits" | "spent" | "never" {
  let named = 0;
  let isSpent = false;
  for (const { meter, size, used } of shares) {
    const at = use.indexOf(meter);
    const amount = at < 0 ? 0 : (use[at + 1] as number);
    if (at >= 0) named += 2;
    if (amount > size) return "never";
    // As on the server, a request that does not name a meter may still use it, and so needs some room.
    isSpent ||= used + Math.max(1, amount) > size;
  }
  return named < use.length ? "never" : isSpent ? "spent" : "fits";
}

/** True if the lease can report this usage too. */
function takes({ shares }: Lease<unknown>, totals: Pairs): boolean {
  for (let at = 0; at < totals.length; at += 2) {
    const share = shares.find(({ meter }) => meter === totals[at]);
    if (share === undefined || share.used + (totals[at + 1] as number) > amountMax) return false;
  }
  return true;
}

function spend<Grant>({ shares, spending }: Lease<Grant>, amounts: Pairs): Lease<Grant>["spending"] {
  for (const share of shares) {
    const at = amounts.indexOf(share.meter);
    if (at >= 0) share.used += amounts[at + 1] as number;
  }
  return spending;
}

function finishOf<Grant>({ grant, shares }: Lease<Grant>): LeaseEffect<Grant, never> {
  return { type: "finish", grant, totals: shares.flatMap(({ meter, used }) => [meter, used]) };
}

/** True if `amounts` names every meter of `others`, with as much. */
function isAtLeast(amounts: Pairs, others: Pairs): boolean {
  for (let at = 0; at < others.length; at += 2) {
    const own = amounts.indexOf(others[at] as string);
    if (own < 0 || (amounts[own + 1] as number) < (others[at + 1] as number)) return false;
  }
  return true;
}
