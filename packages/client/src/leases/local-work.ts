/**
 * The work behind a pass that was admitted from a lease. Its usage joins a lease when it ends. If it takes long or leaves this
 * process, it becomes a job of its own, which reports like any other.
 */
import type { QuipuError } from "@quipu/core";
import type { Admission, Pairs } from "../passes/decision.ts";
import { amountMax, checkName, invalid, metersMax } from "../passes/input.ts";
import type { Ending, Job, Work } from "../passes/job.ts";

export interface LocalWorkOwner {
  /** Returns a job that has not been sent. */
  newJob(): Job;
  /** Adds usage to a lease. False if there is none. */
  book(totals: Pairs): boolean;
  /** Calls {@link LocalWork.handOver} soon. */
  watch(work: LocalWork): void;
}

const done: Promise<void> = Promise.resolve();

export class LocalWork implements Work {
  stopReason: QuipuError | undefined = undefined;
  onStop: ((reason: QuipuError) => void) | undefined = undefined;
  readonly #owner: LocalWorkOwner;
  #totals: (string | number)[] | undefined = undefined;
  #job: Job | undefined = undefined;
  /** "own": the job has the usage, and reports it. */
  #phase: "local" | "ended" | "own" = "local";

  constructor(owner: LocalWorkOwner) {
    this.#owner = owner;
  }

  get #ownJob(): Job {
    return (this.#job ??= this.#owner.newJob());
  }

  get admission(): Admission {
    return this.#ownJob.admission;
  }

  get isEnding(): boolean {
    return this.#phase === "own" ? this.#ownJob.isEnding : this.#phase === "ended";
  }

  use(name: string, amount: number): void {
    if (this.#phase === "own") return this.#ownJob.use(name, amount);
    const totals = this.#totals ?? [];
    const at = totals.indexOf(name);
    if (at < 0) checkName(name, "use");
    if (at < 0 && totals.length >= 2 * metersMax)
      throw invalid(`use.${name}: a pass can have at most ${metersMax} meters`);
    const total = amount + (at < 0 ? 0 : (totals[at + 1] as number));
    if (total > amountMax) throw invalid(`use.${name}: the total of a pass must be at most 10^15`);
    if (at < 0) totals.push(name, total);
    else totals[at + 1] = total;
    if (this.#totals !== undefined) return;
    this.#totals = totals;
    this.#owner.watch(this);
  }

  touch(): void {
    if (this.#phase === "own") this.#ownJob.touch();
  }

  /** Gives the usage to a job of its own, unless the work has ended. */
  handOver(): void {
    if (this.#phase !== "local") return;
    this.#phase = "own";
    const job = this.#ownJob;
    const totals = this.#totals ?? [];
    for (let at = 0; at < totals.length; at += 2) job.use(totals[at] as string, totals[at + 1] as number);
    job.onStop = (reason) => this.stop(reason);
    job.touch();
  }

  end(ending: Ending): Promise<void> {
    return this.#endLocally(ending) ? done : this.#ownJob.end(ending);
  }

  endUnheard(ending: Ending): void {
    if (!this.#endLocally(ending)) this.#ownJob.endUnheard(ending);
  }

  #endLocally(ending: Ending): boolean {
    if (
      this.#phase === "local" &&
      ending === "FINISH" &&
      (this.#totals === undefined || this.#owner.book(this.#totals))
    )
      this.#phase = "ended";
    this.handOver();
    return this.#phase === "ended";
  }

  stop(reason: QuipuError): void {
    if (this.stopReason !== undefined) return;
    this.stopReason = reason;
    this.onStop?.(reason);
  }

  sequel(): Job {
    return this.#ownJob.sequel();
  }
}
