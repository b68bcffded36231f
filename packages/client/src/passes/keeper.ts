/** Admits requests, and looks after all passes of a client: one timer, the two queues of an outage, and their end. */
import { checkOptions, type OptionNames, QuipuError } from "@quipu/core";
import type { Admission, AdmissionLimit, Attributes, Decision, MeterAmounts, PassPorts, Report } from "./decision.ts";
import {
  amountPairs,
  attributePairs,
  checkCustomer,
  checkedAmount,
  checkId,
  checkPrefix,
  invalid,
  noPairs,
} from "./input.ts";
import { type Care, Job, type JobOwner } from "./job.ts";
import { Pass } from "./pass.ts";
import { describePass, type UnbookedPass } from "./unbooked.ts";

export interface AdmitOptions {
  /** The attributes of the request. It needs each one that a limit of the plan names with `per`. */
  readonly per?: Attributes;
  /** What the work is expected to use. It is held until the pass is finished. 0 means "some". */
  readonly estimate?: MeterAmounts;
  /**
   * Identifies a request that you may retry: for an hour, the customer's id is admitted once. Never take it from an end
   * user, who could repeat it for free. The client never cancels your id, so if the request may have been booked without
   * an answer, `admit` rejects with INDOUBT instead of refusing. Then retry within `forMs`, or call {@link Plans.cancel}.
   */
  readonly id?: string;
  /** The deadline of the admission, including connecting and all retries. Default 1,000. */
  readonly timeoutMs?: number;
  /** What happens at that deadline. "refuse" (the default) answers 503. "allow" admits, and books the usage later. */
  readonly ifUnavailable?: "refuse" | "allow";
  /** How long the slot and the estimates outlive this process: from a second to a day. Default 10,000. */
  readonly forMs?: number;
  /**
   * A pass on which `use` is not called for this long counts as forgotten, and gives back its slot and estimates.
   * Later usage is still booked. Default 600,000.
   */
  readonly idleMs?: number;
  /**
   * Lets the client admit the requests of its busiest customers from leases, without a round trip and never above a limit.
   * It does not apply to a request with an `id` or an `estimate`, under a concurrency limit, or in the SDK for `fetch`.
   */
  readonly local?: boolean;
  /** @internal Asks for a lease. */
  readonly isLease?: boolean;
  /** Cancels the admission, which then rejects with CANCELED. It has no effect on the pass. */
  readonly signal?: AbortSignal;
  /** @internal That of the request which middleware is serving. Only the client for `fetch` needs it. */
  readonly waitUntil?: WaitUntil;
}

/** Keeps the runtime from ending a request before `work` has ended. */
export type WaitUntil = (work: Promise<unknown>) => void;

const admitOptions: OptionNames<AdmitOptions> = {
  per: true,
  estimate: true,
  id: true,
  timeoutMs: true,
  ifUnavailable: true,
  forMs: true,
  idleMs: true,
  local: true,
  isLease: true,
  signal: true,
  waitUntil: true,
};

/** The plans under one prefix, as far as passes are concerned. */
export interface Book {
  readonly prefix: string;
  readonly onUnbooked: Care["onUnbooked"];
}

export const defaultForMs = 10_000;
const defaults = { timeoutMs: 1000, forMs: defaultForMs, idleMs: 600_000 } as const;
const defaultLimit: AdmissionLimit = { timeoutMs: defaults.timeoutMs };
const dayMs = 86_400_000;

const tickMs = 250;

/** The time for which usage after the end of a pass is collected under one id. */
const sequelMs = 1000;

/** The most passes that wait for their first report, and the most cancellations. Each takes about a kilobyte. */
export const backlogMax = 65_536;

/** The most reports of the backlog on their way at a time, so that they do not delay new admissions after an outage. */
const backlogInFlightMax = 256;

/** The most dropped passes that are remembered for {@link PassKeeper.close}. */
const droppedMax = 65_536;
export const warningIntervalMs = 60_000;

/** The characters of a UUID that begin each id: 62 random bits. The server stores an id for an hour, so it is short. */
const idStartLength = 16;

/** What plans ask of those who look after their passes. */
export type Passes = Pick<PassKeeper, "admit" | "end" | "resend">;

/** Begins the id of a request that was admitted from a lease. */
const localMark = "~leased~";

export class PassKeeper implements JobOwner {
  readonly #ports: PassPorts;
  /**
   * The jobs that have something to renew or to report. Not a Set: the tables that one discards keep ended jobs alive
   * until the next full garbage collection.
   */
  readonly #watched: Job[] = [];
  /** The two queues: the jobs whose id the server may not know. */
  readonly #late = new Set<Job>();
  readonly #cancellations = new Set<Job>();
  /** Those of them that wait for their turn to be sent, oldest first. */
  readonly #backlog = new Set<Job>();
  #backlogInFlight = 0;
  #flushDue: Job[] = [];
  #cancelTimer: (() => void) | undefined = undefined;
  #idStart: string | undefined = undefined;
  #ids = 0;
  /** The number of unanswered requests that belong to no job. */
  #awaited = 0;
  #dropped: UnbookedPass[] = [];
  #omitted = 0;
  #warnedAtMs = -Infinity;
  #phase: "open" | "closing" | "closed" = "open";
  /** True while `close` is going to list what is dropped. Before and after that, a handler or a warning has to. */
  #isListing = false;
  #onIdle: (() => void)[] = [];

  constructor(ports: PassPorts) {
    this.#ports = ports;
  }

  /** `mayCancel` tells whether the caller's own id can be canceled, because nobody is going to retry it. */
  admit(
    book: Book,
    customer: string,
    use: MeterAmounts,
    options: AdmitOptions,
    mayCancel?: () => boolean,
  ): Promise<Pass> {
    return new Promise((resolve, reject) => {
      if (this.#phase !== "open") throw closedError("definite");
      checkAdmitOptions(options);
      const { id, timeoutMs = defaults.timeoutMs, signal } = options;
      let nowMs = this.#ports.clock.monotonicMs();
      let admission = this.#admissionOf(book, customer, use, options, nowMs);
      const endMs = nowMs + timeoutMs;
      const care = careOf(book, options);
      const isUsual = timeoutMs === defaults.timeoutMs && signal === undefined;
      const settle = (result: Decision | QuipuError): void => {
        if (id === undefined && result instanceof QuipuError && result.refusal?.state === "expired") {
          // An attempt was admitted without an answer, and its pass has lapsed since. What it has booked must not stay.
          this.#cancel(admission, care);
          [admission, nowMs] = [this.renamed(admission), this.#ports.clock.monotonicMs()];
          const limit = { timeoutMs: Math.max(1, endMs - nowMs), ...(signal && { signal }) };
          return this.#ports.admit(admission, limit, settle, settle);
        }
        // The application may be retrying its own id at this moment, and a cancellation would end that request.
        const isCancelable = id === undefined || mayCancel?.() === true;
        const pass =
          result instanceof QuipuError
            ? this.#undecided(admission, care, isCancelable, result)
            : this.#decided(admission, care, isCancelable, result, nowMs);
        if (pass instanceof Pass) resolve(pass);
        else reject(pass);
        this.#answered();
      };
      this.#awaited++;
      this.#ports.admit(admission, isUsual ? defaultLimit : { timeoutMs, ...(signal && { signal }) }, settle, settle);
    });
  }

  #admissionOf({ prefix }: Book, customer: string, use: MeterAmounts, options: AdmitOptions, nowMs: number): Admission {
    checkCustomer(customer);
    return {
      prefix,
      customer,
      id: options.id ?? this.#newId(),
      atMs: this.#ports.serverTimeMs(nowMs),
      forMs: options.forMs ?? defaults.forMs,
      use: amountPairs(use, "use"),
      estimate: amountPairs(options.estimate, "estimate"),
      per: attributePairs(options.per),
      kind: options.isLease === true ? "LEASE" : undefined,
    };
  }

  #decided(
    admission: Admission,
    care: Care,
    isCancelable: boolean,
    decision: Decision,
    nowMs: number,
  ): Pass | QuipuError {
    const isAllowed = decision.verdict === "ALLOWED";
    if (isAllowed && this.#phase === "open") {
      const job = new Job(this, admission, care, decision.isOpen ? "open" : "admitted", nowMs);
      if (decision.isOpen) this.watch(job);
      return new Pass(admission, decision, job);
    }
    // A refused id is not remembered, so a copy of the request that is still on its way could be admitted.
    if (isCancelable && (isAllowed || decision.isRepeated)) this.#cancel(admission, care);
    else if (!isAllowed && decision.isRepeated) return this.#undecided(admission, care, false, doubtError(admission));
    return isAllowed ? closedError("unknown") : new Pass(admission, decision, undefined);
  }

  #undecided(admission: Admission, care: Care, isCancelable: boolean, error: QuipuError): Pass | QuipuError {
    const isOutage = this.#phase === "open" && this.#ports.isOutage(error);
    const mayHaveArrived = error.outcome === "unknown";
    if (!isOutage || care.lenientMs === undefined) {
      if (isCancelable && mayHaveArrived) this.#cancel(admission, care);
      // A refusal promises that nothing is charged.
      else if (isOutage && mayHaveArrived) return doubtError(admission, error);
      return isOutage ? new Pass(admission, unavailable, undefined, error) : error;
    }
    const job = new Job(
      this,
      admission,
      care,
      mayHaveArrived ? "unanswered" : "unsent",
      this.#ports.clock.monotonicMs(),
    );
    job.trouble = error;
    // Its known amounts are booked even if the application never finishes it.
    this.watch(job);
    return new Pass(admission, allowedUnchecked, job, error);
  }

  #cancel(admission: Admission, care: Care): void {
    new Job(this, admission, care, "unanswered", this.#ports.clock.monotonicMs()).endUnheard("CANCEL");
  }

  /** Ends a pass that this client does not look after. */
  end(book: Book, customer: string, id: string, ending: "FINISH" | "CANCEL", totals: MeterAmounts): Promise<void> {
    checkId(id);
    if (ending === "CANCEL" && id.startsWith(localMark))
      throw invalid("this request was admitted from a lease, so it cannot be canceled: admit it without local");
    const admission = this.#admissionOf(book, customer, {}, { id }, this.#ports.clock.monotonicMs());
    return this.#conclude({
      admission,
      ending,
      isLate: false,
      totals: amountPairs(totals, "totals"),
      estimate: noPairs,
    });
  }

  resend({ prefix, customer, id, action, atMs, use, per, totals }: UnbookedPass): Promise<void> {
    checkPrefix(prefix);
    checkId(id);
    const sent = this.#admissionOf({ prefix, onUnbooked: undefined }, customer, use, { id, per }, 0);
    const admission = { ...sent, atMs: checkedAmount(atMs, "pass", "atMs") };
    if (action !== "finish" && action !== "cancel") throw invalid('pass.action must be "finish" or "cancel"');
    const ending = action === "cancel" ? "CANCEL" : "FINISH";
    return this.#conclude({
      admission,
      ending,
      isLate: true,
      totals: amountPairs(totals, "totals"),
      estimate: noPairs,
    });
  }

  #conclude(report: Report): Promise<void> {
    this.#awaited++;
    return new Promise<Decision>((resolve, reject) => this.#ports.report(report, resolve, reject))
      .then(() => undefined)
      .finally(() => this.#answered());
  }

  #answered(): void {
    this.#awaited--;
    this.#wakeIfIdle();
  }

  watch(job: Job): void {
    if (this.#phase === "closed") return job.abandon(closedError("unknown"));
    if (job.watchedAt < 0) job.watchedAt = this.#watched.push(job) - 1;
    this.#cancelTimer ??= this.#ports.clock.setTimer(tickMs, this.#onTimer);
  }

  unwatch(job: Job): void {
    if (job.watchedAt >= 0) {
      const last = this.#watched.pop() as Job;
      if (last !== job) this.#watched[(last.watchedAt = job.watchedAt)] = last;
      job.watchedAt = -1;
    }
    if (job.isLate) {
      this.#queueOf(job).delete(job);
      this.#backlog.delete(job);
    }
    this.#wakeIfIdle();
  }

  readonly #onTimer = (): void => {
    this.#cancelTimer = undefined;
    this.tick(false);
    if (this.#watched.length > 0) this.#cancelTimer ??= this.#ports.clock.setTimer(tickMs, this.#onTimer);
  };

  /** Sends the reports that are due; with `isEager`, all usage. */
  tick(isEager: boolean): void {
    const nowMs = this.#ports.clock.monotonicMs();
    for (const job of [...this.#watched]) if (job.watchedAt >= 0) job.tick(nowMs, isEager);
  }

  flushSoon(job: Job): void {
    if (this.#flushDue.push(job) > 1) return;
    this.#ports.clock.endOfTurn(() => {
      const due = this.#flushDue;
      this.#flushDue = [];
      for (const each of due) each.flush();
    });
  }

  send(job: Job): void {
    if (!job.isLate) return this.#report(job, false);
    const queue = this.#queueOf(job);
    const error =
      !queue.has(job) && queue.size >= backlogMax
        ? new QuipuError("OVERLOADED", `${backlogMax} passes are already waiting for the server`)
        : this.#ports.refusalOfLate?.();
    if (error !== undefined) return job.isEnding ? job.abandon(error) : job.shed(error);
    queue.add(job);
    this.#backlog.add(job);
    this.#sendBacklog();
  }

  #queueOf(job: Job): Set<Job> {
    return job.isCancellation ? this.#cancellations : this.#late;
  }

  #sendBacklog(): void {
    if (this.#backlogInFlight >= backlogInFlightMax) return;
    for (const job of this.#backlog) {
      this.#backlog.delete(job);
      this.#backlogInFlight++;
      this.#report(job, true);
      if (this.#backlogInFlight >= backlogInFlightMax) return;
    }
  }

  #report(job: Job, isOfBacklog: boolean): void {
    const report = job.nextReport();
    let isCalling = true;
    const settle = (result: Decision | QuipuError): void => {
      if (this.#phase === "closed") return;
      if (!(result instanceof QuipuError)) {
        if (isOfBacklog) this.#queueOf(job).delete(job);
        job.answered(report, result);
      } else if (this.#ports.isOutage(result)) job.missed(result);
      else job.refused(report, result);
      if (!isOfBacklog) return;
      this.#backlogInFlight--;
      // Otherwise the loop that has sent it goes on, and the stack stays flat.
      if (!isCalling) this.#sendBacklog();
    };
    this.#ports.report(report, settle, settle);
    isCalling = false;
  }

  renamed(admission: Admission): Admission {
    return { ...admission, id: this.#newId(), atMs: this.#ports.serverTimeMs(this.#ports.clock.monotonicMs()) };
  }

  sequelOf({ admission, care }: Job): Job {
    const { clock } = this.#ports;
    const later = { ...this.renamed(admission), use: noPairs, estimate: noPairs };
    const job = new Job(this, later, care, "unsent", clock.monotonicMs());
    job.isSequel = true;
    clock.setTimer(sequelMs, () => void (job.isEnding || job.endUnheard("FINISH")));
    return job;
  }

  /** Returns a job for the further usage of a request that was admitted from a lease. */
  localJob(book: Book, admission: Admission, options: AdmitOptions): Job {
    const named = this.renamed(admission);
    const own = { ...named, id: localMark + named.id, forMs: options.forMs ?? defaults.forMs, kind: "LOCAL" } as const;
    return new Job(this, own, careOf(book, options), "unsent", this.#ports.clock.monotonicMs());
  }

  #newId(): string {
    this.#idStart ??= `${this.#ports.uniqueId().replaceAll("-", "").slice(-idStartLength)}-`;
    return this.#idStart + (this.#ids++).toString(36);
  }

  dropped(pass: UnbookedPass, { onUnbooked }: Care): void {
    if (this.#isListing || onUnbooked === undefined) return this.#remember(pass);
    // Later, so that the handler cannot disturb the client. Its own store may be away in the same outage.
    Promise.resolve(pass)
      .then(onUnbooked)
      .catch(() => this.#remember(pass));
  }

  #remember(pass: UnbookedPass): void {
    if (this.#dropped.length < droppedMax) this.#dropped.push(pass);
    else this.#omitted++;
    const nowMs = this.#ports.clock.monotonicMs();
    if (this.#isListing || nowMs - this.#warnedAtMs < warningIntervalMs) return;
    this.#warnedAtMs = nowMs;
    const count = this.#dropped.length + this.#omitted;
    this.#ports.warn(
      `Quipu may not have booked ${describePass(pass)}: ${pass.reason} (${count} so far; see onUnbooked)`,
    );
  }

  /** Refuses new admissions, and finishes all passes. Resolves when the server has them; undefined if there are none. */
  finishAll(): Promise<void> | undefined {
    if (this.#phase === "open") this.#phase = "closing";
    this.#isListing = true;
    for (const job of [...this.#watched]) {
      // First, so that a listener can still count the usage so far.
      if (!job.isEnding) job.stop(closedError("definite"));
      job.endUnheard("FINISH");
    }
    return this.#isIdle ? undefined : new Promise((resolve) => this.#onIdle.push(resolve));
  }

  /** Gives up on all passes. Call it before their requests are failed. */
  stop(): void {
    this.#phase = "closed";
    this.#isListing = true;
    this.#cancelTimer?.();
    for (const job of [...this.#watched]) {
      const unbooked = job.unbooked(job.trouble?.message ?? "the client was closed");
      if (job.hasCaller && unbooked !== undefined) this.dropped(unbooked, job.care);
      job.abandon(closedError("unknown"));
    }
  }

  /** Returns what was dropped and not told to a handler, once. `omitted` more have been forgotten. */
  takeUnbooked(): { readonly passes: readonly UnbookedPass[]; readonly omitted: number } {
    this.#isListing = false;
    return { passes: this.#dropped.splice(0), omitted: this.#omitted };
  }

  get #isIdle(): boolean {
    return this.#watched.length === 0 && this.#awaited === 0;
  }

  #wakeIfIdle(): void {
    if (this.#onIdle.length > 0 && this.#isIdle) for (const wake of this.#onIdle.splice(0)) wake();
  }
}

const unavailable: Decision = {
  verdict: "UNAVAILABLE",
  plan: null,
  isOpen: false,
  retryAfterMs: null,
  limits: Object.freeze([]),
  isRepeated: false,
};
const allowedUnchecked: Decision = { ...unavailable, verdict: "ALLOWED" };

function careOf({ onUnbooked }: Book, options: AdmitOptions): Care {
  const { timeoutMs = defaults.timeoutMs, idleMs = defaults.idleMs, ifUnavailable } = options;
  return { idleMs, lenientMs: ifUnavailable === "allow" ? timeoutMs : undefined, onUnbooked };
}

function closedError(outcome: QuipuError["outcome"]): QuipuError {
  return new QuipuError("CONNECTION_LOST", "the client is closed", { outcome });
}

function doubtError({ id }: Admission, cause?: QuipuError): QuipuError {
  const text = `the request ${JSON.stringify(id)} may have been admitted: retry it with the same id, or cancel it`;
  return new QuipuError("INDOUBT", text, { cause });
}

export function checkAdmitOptions(options: AdmitOptions): void {
  checkOptions(options, admitOptions);
  const { id, ifUnavailable, forMs, idleMs, timeoutMs, signal, local } = options;
  if (id !== undefined) checkId(id);
  if (local !== undefined && typeof local !== "boolean") throw invalid("local must be true or false");
  if (ifUnavailable !== undefined && ifUnavailable !== "refuse" && ifUnavailable !== "allow")
    throw invalid('ifUnavailable must be "refuse" or "allow"');
  if (forMs !== undefined && !(Number.isInteger(forMs) && forMs >= 1000 && forMs <= dayMs))
    throw invalid(`forMs must be an integer from 1000 to ${dayMs}`);
  if (idleMs !== undefined && !(typeof idleMs === "number" && idleMs > 0))
    throw invalid("idleMs must be a number above 0, or Infinity");
  // The server remembers an id for an hour, and a cancellation has to arrive within it.
  if (timeoutMs !== undefined && !(typeof timeoutMs === "number" && timeoutMs > 0 && timeoutMs <= 600_000))
    throw invalid("the timeoutMs of an admission must be a number above 0, and at most 600000");
  if (signal !== undefined && typeof (signal as Partial<AbortSignal> | null)?.addEventListener !== "function")
    throw invalid("signal must be an AbortSignal");
}
