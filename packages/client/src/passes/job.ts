/**
 * The life of one pass after its admission: what to report and when, and what follows from each answer. Time is an
 * input, and {@link JobOwner} does the I/O. At most one report is on its way, and each has the totals of that moment.
 */
import { hasCode, QuipuError } from "@quipu/core";
import type { Admission, Decision, Pairs, Report } from "./decision.ts";
import { amountMax, checkName, invalid, metersMax, noPairs } from "./input.ts";
import { Meter } from "./meter.ts";
import { type UnbookedPass, unbookedPass } from "./unbooked.ts";

/** A process that dies loses at most the usage of this time. */
const reportIntervalMs = 1000;

/** A pass is renewed after this share of its lifetime, so that one renewal may fail. */
const renewalShare = 1 / 3;

/** `finish()` waits as long as a settlement does: a failover of five minutes, and one more to catch up. */
const finishPatienceMs = 360_000;

/** The settings of a pass that the server never sees. */
export interface Care {
  /** A pass that is not used for this long is taken to be forgotten, and is no longer renewed. */
  readonly idleMs: number;
  /** With `ifUnavailable: "allow"`, the longest time for which a caller waits for the server. */
  readonly lenientMs: number | undefined;
  readonly onUnbooked: ((pass: UnbookedPass) => unknown) | undefined;
}

export interface JobOwner {
  /** Starts or stops calling {@link Job.tick}. */
  watch(job: Job): void;
  unwatch(job: Job): void;
  /** Calls {@link Job.flush} at the end of the turn. */
  flushSoon(job: Job): void;
  /** Sends {@link Job.nextReport}, now or when there is room, and gives the job its result. */
  send(job: Job): void;
  /** Returns `admission` with a new id and the present time. */
  renamed(admission: Admission): Admission;
  /** See {@link Job.sequel}. */
  sequelOf(job: Job): Job;
  dropped(pass: UnbookedPass, care: Care): void;
}

/** A report on its way. */
export interface SentReport extends Report {
  /** The meters of `totals`, in order. */
  readonly meters: readonly Meter[];
  readonly growing: Meter | undefined;
}

/** "LEAVE" reports the usage and leaves the pass open, for another process. */
export type Ending = "FINISH" | "CANCEL" | "LEAVE";

/** What a pass needs of its job. */
export type Work = Pick<
  Job,
  "stopReason" | "onStop" | "isEnding" | "use" | "touch" | "end" | "endUnheard" | "stop" | "sequel"
> & { readonly admission: Admission };

export class Job {
  admission: Admission;
  readonly care: Care;
  /** True until the server has shown that it knows the id. */
  isLate: boolean;
  /** The error of the last report, if the server was away. */
  trouble: QuipuError | undefined = undefined;
  /** Why the work should stop. */
  stopReason: QuipuError | undefined = undefined;
  onStop: ((reason: QuipuError) => void) | undefined = undefined;
  /** Its place among the jobs that its owner watches, or -1. */
  watchedAt = -1;
  /** True for the result of {@link sequel}. It ends as soon as it is given up, so that its id is named only once. */
  isSequel = false;
  readonly #owner: JobOwner;
  readonly #meters: Meter[] = [];
  readonly #wasAdmittedOpen: boolean;
  #isOpen: boolean;
  /** True if something that the server has not confirmed may be booked. */
  #isInDoubt: boolean;
  #ending: Ending | undefined = undefined;
  #isOver = false;
  #isSending = false;
  #isFlushDue = false;
  #wasNamed = false;
  /** True once a report was refused as invalid. Unproven meters then go one at a time, which finds the unknown ones. */
  #isProbing = false;
  /** The first reason why some usage will never be booked. */
  #failure: QuipuError | undefined = undefined;
  #waiter: { readonly resolve: () => void; readonly reject: (error: QuipuError) => void } | undefined = undefined;
  // `use` is too frequent to read the clock, so these times are those of ticks.
  #wasUsed = false;
  #usedAtMs: number;
  #reportedAtMs: number;
  #endedAtMs: number | undefined = undefined;

  /** `state` is what is known about the admission. "unsent" and "unanswered" make the pass late. */
  constructor(
    owner: JobOwner,
    admission: Admission,
    care: Care,
    state: "open" | "admitted" | "unsent" | "unanswered",
    nowMs: number,
  ) {
    this.#owner = owner;
    this.admission = admission;
    this.care = care;
    this.#isOpen = this.#wasAdmittedOpen = state === "open";
    this.#isInDoubt = state === "unanswered";
    this.isLate = state === "unsent" || state === "unanswered";
    this.#usedAtMs = this.#reportedAtMs = nowMs;
  }

  get isEnding(): boolean {
    return this.#ending !== undefined;
  }

  /** True while the caller of {@link end} waits. */
  get hasCaller(): boolean {
    return this.#waiter !== undefined;
  }

  get isCancellation(): boolean {
    return this.#ending === "CANCEL";
  }

  /** Returns a job for usage after the end of this one. It is late usage under a new id, and ends by itself. */
  sequel(): Job {
    return this.#owner.sequelOf(this);
  }

  /** Counts usage. @throws QuipuError INVALID_ARGUMENT */
  use(name: string, amount: number): void {
    const meter = this.#meters.find((each) => each.name === name) ?? this.#addMeter(name);
    if (meter.used + amount > amountMax) throw invalid(`use.${name}: the total of a pass must be at most 10^15`);
    meter.used += amount;
  }

  /** Notes that the work goes on. Call it after all amounts are counted, because a listener of the signal may finish the pass. */
  touch(): void {
    if (this.#isOver) return;
    if (!this.#wasUsed) {
      this.#wasUsed = true;
      this.#owner.watch(this);
    }
    for (const meter of this.#meters) {
      if (meter.isSpent) this.#stopFor(meter);
      if (this.#isFlushDue || this.#isSending || !this.#isUrgent(meter)) continue;
      // Not at once, because `finish` often follows in the same turn.
      this.#isFlushDue = true;
      this.#owner.flushSoon(this);
    }
  }

  /** Sends the last report, if one is needed. Resolves when it is booked, or when its caller should not wait any longer. */
  end(ending: Ending): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#waiter = { resolve, reject };
      this.endUnheard(ending);
      if (this.isLate && this.care.lenientMs !== undefined) this.#takeWaiter()?.resolve();
    });
  }

  /** Like {@link end}, without a caller. */
  endUnheard(ending: Ending): void {
    this.#ending ??= ending;
    if (this.#isOver) return this.#tell();
    if (this.#isSending) return;
    if (!this.#hasLastReport()) return this.#conclude();
    this.#owner.watch(this);
    this.#send();
  }

  stop(reason: QuipuError): void {
    if (this.stopReason !== undefined) return;
    this.stopReason = reason;
    this.onStop?.(reason);
  }

  /** Called a few times a second. With `isEager`, usage is reported however recent the last report is. */
  tick(nowMs: number, isEager: boolean): void {
    if (this.#wasUsed) this.#usedAtMs = nowMs;
    this.#wasUsed = false;
    if (this.#ending !== undefined) this.#limitWait(nowMs - (this.#endedAtMs ??= nowMs));
    if (this.#isSending) return;
    const hasNews = this.#ending !== undefined || this.#hasNews();
    const isRenewed = this.#isOpen && this.#isAtWork && nowMs - this.#usedAtMs < this.care.idleMs;
    if (!hasNews && !isRenewed) return this.#rest(this.#failure);
    const renewalMs = this.admission.forMs * renewalShare;
    const intervalMs = hasNews ? (isEager ? 0 : Math.min(reportIntervalMs, renewalMs)) : renewalMs;
    if (nowMs - this.#reportedAtMs < intervalMs) return;
    this.#reportedAtMs = nowMs;
    this.#send();
  }

  flush(): void {
    this.#isFlushDue = false;
    if (!this.#isSending && !this.#isOver && this.#ending === undefined) this.#send();
  }

  nextReport(): SentReport {
    const unbooked = this.#meters.filter(({ standing, used, booked }) => standing !== "unknown" && used > booked);
    const postponed = this.#isProbing ? unbooked.filter(({ standing }) => standing === "unproven").slice(1) : undefined;
    const meters = postponed === undefined ? unbooked : unbooked.filter((meter) => !postponed.includes(meter));
    const totals: (string | number)[] = [];
    for (const { name, used } of meters) totals.push(name, used);
    const isLast = this.#ending !== "LEAVE" && meters.length === unbooked.length;
    // One meter grows at a time, because an answer does not say to which meter a limit belongs.
    const candidates = this.#ending === undefined ? this.#meters.filter((each) => this.#mayGrow(each, meters)) : [];
    const growing = candidates.find(({ refusedBy }) => refusedBy === undefined) ?? candidates[0];
    return {
      admission: this.admission,
      ending: isLast ? (this.#ending as Report["ending"]) : undefined,
      isLate: this.isLate,
      totals,
      estimate: growing === undefined ? noPairs : [growing.name, growing.wanted()],
      meters,
      growing,
    };
  }

  answered({ meters, totals, growing, estimate, ending }: SentReport, decision: Decision): void {
    this.#isSending = this.isLate = this.#isInDoubt = false;
    this.trouble = undefined;
    this.#isOpen = decision.isOpen;
    for (const [at, meter] of meters.entries()) {
      meter.standing = "known";
      meter.booked = totals[2 * at + 1] as number;
    }
    if (ending !== undefined) return this.#conclude();
    if (growing !== undefined) {
      if (decision.verdict === "ALLOWED") growing.granted(estimate[1] as number, growing.booked);
      else growing.refused(estimate[1] as number, growing.booked, decision.limits);
      if (growing.isSpent && this.#ending === undefined) this.#stopFor(growing);
    }
    this.#goOn();
  }

  /** The server was away. A later tick tries again. */
  missed(error: QuipuError): void {
    this.#isSending = false;
    this.trouble = error;
    if (error.outcome === "unknown") this.#isInDoubt = true;
  }

  /** There is no room for its report. It is named now, because it may never be finished, and tries again if it is used. */
  shed(error: QuipuError): void {
    if (this.isSequel) return this.abandon(error);
    this.missed(error);
    this.#rest(error);
  }

  refused({ meters }: SentReport, error: QuipuError): void {
    this.#isSending = false;
    const suspects = meters.filter(({ standing }) => standing === "unproven");
    const isForgotten = hasCode(error, "NO_HOLD", "IDEMPOTENCY_EXPIRED") || error.refusal?.state === "expired";
    if (error.outcome === "unknown") this.#isInDoubt = true;
    if (error.code === "INVALID_ARGUMENT" && suspects.length > 0) {
      if (suspects.length > 1) this.#isProbing = true;
      else {
        (suspects[0] as Meter).standing = "unknown";
        this.#failure ??= error;
      }
      if (this.#ending === undefined) this.#send();
      else this.#goOn();
    } else if (isForgotten && this.#ending === "CANCEL") this.abandon(error);
    else if (isForgotten && !this.#isInDoubt && this.#hasNews() && this.#rename()) this.#send();
    else if (isForgotten && !this.#hasNews()) {
      // It holds nothing any more. Further usage gets a new id.
      this.#isOpen = false;
      this.#goOn();
    } else if (error.code === "HOLD_ENDED" && !this.#hasNews()) this.#conclude();
    else this.abandon(error);
  }

  /** Gives up. What is not confirmed is named, to the caller of {@link end} or to the application's handler. */
  abandon(error: QuipuError): void {
    if (this.#isOver) return;
    this.#failure ??= error;
    this.#conclude();
  }

  /** Returns what the server has not confirmed, or undefined if that is nothing. */
  unbooked(reason: string): UnbookedPass | undefined {
    if (!this.isLate && this.#meters.every(({ used, booked }) => used === booked)) return undefined;
    const totals: Pairs = this.#meters.flatMap(({ name, used }) => [name, used]);
    return unbookedPass(this.admission, this.isCancellation ? "cancel" : "finish", totals, reason);
  }

  #addMeter(name: string): Meter {
    const { use, estimate } = this.admission;
    const at = estimate.indexOf(name);
    const isNamed = at >= 0 || use.includes(name);
    if (!isNamed) checkName(name, "use");
    if (this.#meters.length >= metersMax) throw invalid(`use.${name}: a pass can have at most ${metersMax} meters`);
    const meter = new Meter(name, at < 0 ? 0 : (estimate[at + 1] as number), isNamed && !this.isLate);
    this.#meters.push(meter);
    return meter;
  }

  /** False for a request that may have been over with its admission. Its late report opens a pass that nobody may finish. */
  get #isAtWork(): boolean {
    return this.#wasAdmittedOpen || this.admission.estimate.length > 0 || this.#meters.length > 0;
  }

  #hasNews(): boolean {
    return this.isLate || this.#meters.some(({ standing, used, booked }) => standing !== "unknown" && used > booked);
  }

  #hasLastReport(): boolean {
    return this.#hasNews() || (this.#isOpen && this.#ending !== "LEAVE");
  }

  #mayGrow(meter: Meter, reported: readonly Meter[]): boolean {
    return this.stopReason === undefined && meter.isLow && (meter.standing === "known" || reported.includes(meter));
  }

  /** True if the meter cannot wait for the next regular report. After a refusal or an outage, it has to. */
  #isUrgent({ isLow, refusedBy, standing }: Meter): boolean {
    if (!isLow || refusedBy !== undefined || standing === "unknown") return false;
    return this.stopReason === undefined && this.trouble === undefined && !this.#isOver;
  }

  /** Stops the ticks until the next use. */
  #rest(failure: QuipuError | undefined): void {
    this.#wasUsed = false;
    this.#owner.unwatch(this);
    if (failure === undefined || this.#wasNamed) return;
    this.#wasNamed = true;
    this.#drop(failure);
  }

  #send(): void {
    this.#isSending = true;
    this.#owner.send(this);
  }

  #goOn(): void {
    if (this.#isSending || this.#isOver) return;
    if (this.#ending !== undefined) return this.#hasLastReport() ? this.#send() : this.#conclude();
    if (this.#meters.some((meter) => this.#isUrgent(meter))) this.#send();
  }

  /**
   * The server has forgotten the id, as it does a day after a pass has lapsed. What it has not confirmed becomes late
   * usage under a new one. Returns false if that id would be as old.
   */
  #rename(): boolean {
    const renamed = this.#owner.renamed(this.admission);
    if (this.isLate && renamed.atMs - this.admission.atMs < this.admission.forMs) return false;
    const rest = this.#meters.splice(0).map(({ name, used, booked, standing }) => {
      const meter = new Meter(name, 0, false);
      meter.used = used - booked;
      meter.standing = standing;
      return meter;
    });
    this.#meters.push(...rest);
    this.admission = { ...renamed, use: this.isLate ? renamed.use : noPairs };
    this.isLate = true;
    return true;
  }

  #stopFor({ name, refusedBy = [] }: Meter): void {
    if (this.stopReason !== undefined) return;
    const limits = refusedBy.map((limit) => limit.name).join(", ");
    this.stop(new QuipuError("OUT_OF_BOUNDS", `the pass may use no more ${name}: nothing is left of ${limits}`));
  }

  #limitWait(waitedMs: number): void {
    const { lenientMs } = this.care;
    if (lenientMs !== undefined && waitedMs >= lenientMs) this.#takeWaiter()?.resolve();
    if (this.#waiter === undefined || waitedMs < finishPatienceMs) return;
    const text = `no reply within ${finishPatienceMs} ms; the client goes on trying to finish the pass`;
    this.#takeWaiter()?.reject(new QuipuError("CONNECTION_LOST", text, { cause: this.trouble }));
  }

  #conclude(): void {
    this.#isOver = true;
    if (this.isSequel) this.#ending ??= "FINISH";
    this.#owner.unwatch(this);
    if (this.#ending !== undefined) return this.#tell();
    // The application has not finished it, and may never do so. Whatever it uses from now on cannot be booked.
    const reason = this.#failure ?? new QuipuError("HOLD_ENDED", "another process has ended the pass");
    if (this.#failure !== undefined) this.#drop(reason);
    this.#failure = reason;
    this.stop(reason);
  }

  #tell(): void {
    const failure = this.#failure;
    const waiter = this.#takeWaiter();
    if (failure === undefined || this.unbooked("") === undefined) waiter?.resolve();
    else if (waiter === undefined) this.#drop(failure);
    else waiter.reject(failure);
  }

  #drop({ message }: QuipuError): void {
    const unbooked = this.unbooked(message);
    if (unbooked !== undefined) this.#owner.dropped(unbooked, this.care);
  }

  #takeWaiter(): { readonly resolve: () => void; readonly reject: (error: QuipuError) => void } | undefined {
    const waiter = this.#waiter;
    this.#waiter = undefined;
    return waiter;
  }
}
