/**
 * Numbers this node's records, keeps a bounded number of appends in flight, and repeats those that the log may have
 * lost: go-back-N over record ids.
 *
 * A record is resolved when it comes back in log order and is applied. Of its append, only a failure matters. The state
 * machine accepts only the next number of an incarnation, so repeating a record is always safe, and skipping one never is.
 */
import { type Clock, invariant, InvariantViolation, QuipuError } from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import { firstEpoch } from "@quipu/routing";
import { type CounterMachine, type RecordId, type RecordOrigin, withoutCommands } from "@quipu/state";
import type { ReplicaLimits } from "../common/limits.ts";
import type { Batch } from "./batch.ts";
import type { LogClock } from "./log-clock.ts";
import type { ReplicaOptions, WriterIdentity } from "./replica-options.ts";

/** The part of a log that the proposer needs. */
export type ProposerLog = Pick<VirtualLog, "append" | "chain">;

export interface ProposerHooks {
  /**
   * Called for a record that is certainly not in the log and never will be, so that its callers can get a definite
   * error.
   */
  refused(batch: Batch, error: QuipuError): void;
  /**
   * Called when there is room for another record. `outage` is set if the log has long had no leader, so that waiting
   * commands would wait in vain.
   */
  ready(outage?: QuipuError): void;
}

export class Proposer {
  readonly #log: ProposerLog;
  readonly #clock: Clock;
  /** Never changes once a record was submitted. */
  #identity: WriterIdentity;
  readonly #limits: ReplicaLimits;
  /** The maximum number of unresolved records. It is lowered once other nodes write to the log too. */
  recordsInFlightMax: number;
  readonly #hooks: ProposerHooks;
  /** Unresolved records in the order of their numbers, which are consecutive. */
  readonly #unresolved: Batch[] = [];
  #nextNumber = 1;
  /** The number of appends that have not ended. */
  #appending = 0;
  /** Set by a failed append. Nothing new is appended until the unresolved records are refused or repeated. */
  #failure: QuipuError | undefined;
  #retryTimer: (() => void) | undefined;
  /** Repetitions since a record was last resolved. */
  #repetitions = 0;
  #closed = false;

  constructor(log: ProposerLog, clock: Clock, identity: WriterIdentity, limits: ReplicaLimits, hooks: ProposerHooks) {
    this.#log = log;
    this.#clock = clock;
    this.#identity = identity;
    this.#limits = limits;
    this.recordsInFlightMax = limits.recordsInFlightMax;
    this.#hooks = hooks;
  }

  /**
   * Raises the incarnation if the log already has it or a higher one. That can happen after the disk was rolled back,
   * and new records would then be treated as duplicates. Call it after the replay and before the first record.
   */
  async outrankEarlierIncarnations(machine: CounterMachine, raise: ReplicaOptions["raiseIncarnation"]): Promise<void> {
    const { node, incarnation } = this.#identity;
    const used = machine.currentIncarnation(node);
    if (used < incarnation) return;
    if (raise === undefined) throw notAlone(node, used, incarnation);
    this.#identity = await raise(used);
  }

  /** Sets the writer identity. Allowed only before the first record. */
  beginAs(identity: WriterIdentity): void {
    invariant(!this.hasBegun, "the identity of a writer changes before its first record only");
    this.#identity = identity;
  }

  get node(): number {
    return this.#identity.node;
  }

  /** Throws if another process writes as this node with a higher incarnation. Called after each record. */
  checkAlone(machine: CounterMachine): void {
    const { node, incarnation } = this.#identity;
    const used = machine.currentIncarnation(node);
    if (used > incarnation && this.hasBegun) throw notAlone(node, used, incarnation);
  }

  /** Returns the number of a record that this incarnation has written, or undefined for a record of another writer. */
  ownNumber({ node, incarnation, number, isRemote }: RecordId): number | undefined {
    const isOwn = this.hasBegun && node === this.#identity.node && incarnation === this.#identity.incarnation;
    return isOwn && isRemote !== true ? number : undefined;
  }

  /** True after the first record was submitted. During the replay, no record can be from this incarnation. */
  get hasBegun(): boolean {
    return this.#nextNumber > 1;
  }

  get identity(): WriterIdentity {
    return this.#identity;
  }

  get inFlight(): number {
    return this.#unresolved.length;
  }

  /** The unresolved batches, oldest first. Any other call may change the array. */
  get unresolved(): readonly Batch[] {
    return this.#unresolved;
  }

  /** The time for which the oldest unresolved record has been waiting, or 0 if there is none. */
  get waitingMs(): number {
    const [oldest] = this.#unresolved;
    return oldest === undefined ? 0 : this.#clock.monotonicMs() - oldest.submittedMs;
  }

  /** True if {@link submit} may be called. */
  get hasRoom(): boolean {
    // The log may shed a long record. If it took the next one, the long one could not be refused any more.
    if ((this.#unresolved.at(-1)?.record.length ?? 0) > this.#limits.shortRecordBytesMax) return false;
    return !this.#closed && this.#failure === undefined && this.#unresolved.length < this.recordsInFlightMax;
  }

  /** Finishes the batch's record and appends it. */
  submit(
    batch: Batch,
    stampMs: number,
    {
      level,
      epoch = firstEpoch,
      shortages = 0,
      stepsMax,
      hash,
    }: { readonly level: number; readonly stepsMax: number } & Pick<RecordOrigin, "shortages" | "epoch" | "hash">,
    clock: Pick<LogClock, "clockMs" | "isClockHeard">,
  ): void {
    invariant(this.hasRoom, `no room: ${this.#unresolved.length} records in flight`);
    batch.number = this.#nextNumber++;
    // With a spread, V8 would make new hidden classes for each record, which then slow down every young collection.
    const { node, incarnation, isRemote = false } = this.#identity;
    const id = { node, incarnation, isRemote, number: batch.number, epoch, shortages, stepsMax, hash };
    batch.record = batch.builder.finish(id, stampMs, level, clock.clockMs(), clock.isClockHeard);
    batch.submittedMs = this.#clock.monotonicMs();
    this.#unresolved.push(batch);
    this.#append(batch);
  }

  /** Resolves and returns the batch of record `number`, which must be the oldest unresolved one. */
  resolve(number: number): Batch {
    const batch = this.#unresolved.shift();
    invariant(
      batch !== undefined && batch.number === number,
      `applied own record ${number}, expected ${batch?.number ?? "none"}`,
    );
    this.#repetitions = 0;
    batch.committedMs = this.#clock.monotonicMs();
    return batch;
  }

  /**
   * Removes and returns the unresolved batches after a split, which has voided their records. The next record reuses
   * the number of the first one.
   */
  returnAll(): readonly Batch[] {
    this.#endFailure();
    this.#repetitions = 0;
    this.#nextNumber = this.#unresolved[0]?.number ?? this.#nextNumber;
    return this.#unresolved.splice(0);
  }

  /**
   * Accepts no more records. Returns the unresolved batches, oldest first. Each may be in the log, or appear in it
   * later.
   */
  close(): readonly Batch[] {
    this.#closed = true;
    this.#retryTimer?.();
    return this.#unresolved.splice(0);
  }

  #append(batch: Batch): void {
    const { record } = batch;
    batch.copies += 1;
    this.#appending += 1;
    this.#log.append([record]).then(this.#appendEnded, (error: unknown) => {
      const failure = asQuipuError(error);
      // Otherwise the record was applied or returned in the meantime, and the batch may be in use for another.
      if (batch.record === record && this.#unresolved.includes(batch)) this.#failed(batch, failure);
      // It may have reached the log behind later records, which are then void.
      else if (failure.outcome === "unknown" && this.#unresolved.length > 0) this.#failure ??= failure;
      this.#appendEnded();
    });
  }

  #failed(batch: Batch, error: QuipuError): void {
    if (error.outcome === "definite") batch.copies -= 1;
    invariant(batch.copies >= 0, `record ${batch.number} was refused more often than it was appended`);
    if (error.code === "VALUE_TOO_LARGE") batch.tooLarge = error;
    this.#failure ??= error;
  }

  /** Recovers from a failure once all appends have ended. Earlier repetitions would keep `copies` above 0 for ever. */
  readonly #appendEnded = (): void => {
    this.#appending -= 1;
    const failure = this.#failure;
    if (failure === undefined || this.#appending > 0 || this.#closed || this.#refuseIfAbsent(failure)) return;
    const { retryDelayMs, retryDelayMsMax } = this.#limits;
    const delayMs = Math.min(retryDelayMs * 2 ** Math.min(this.#repetitions, 16), retryDelayMsMax);
    this.#repetitions += 1;
    this.#retryTimer = this.#clock.setTimer(delayMs, () => this.#repeat(failure));
  };

  /**
   * Refuses either all records or none. If one may be in the log, it and every number before it must be filled. And a
   * refusal of a later one would overtake its replies, which callers must get in the order of submission.
   */
  #refuseIfAbsent(failure: QuipuError): boolean {
    if (this.#unresolved.length === 0 || this.#unresolved.some(({ copies }) => copies > 0)) return false;
    const refused = this.#unresolved.splice(0);
    this.#nextNumber -= refused.length;
    this.#endFailure();
    for (const batch of refused) this.#hooks.refused(batch, failure);
    this.#hooks.ready(failure.code === "NOQUORUM" ? failure : undefined);
    return true;
  }

  /** Go-back-N: appends every unresolved record again, in order, under the same numbers. */
  #repeat(failure: QuipuError): void {
    if (this.#refuseIfAbsent(failure)) return;
    this.#endFailure();
    for (const batch of this.#unresolved) {
      // A record that is too large would be refused for ever, and block all later ones, so repeat it without its
      // commands. If the original is in the log, this one is a duplicate.
      if (batch.tooLarge !== undefined) batch.record = withoutCommands(batch.record);
      this.#append(batch);
    }
    this.#hooks.ready();
  }

  #endFailure(): void {
    this.#retryTimer?.();
    this.#retryTimer = undefined;
    this.#failure = undefined;
  }
}

function notAlone(node: number, used: number, incarnation: number): InvariantViolation {
  const text = `another process is writing as node ${node} with an incarnation above ${incarnation}, or wrote with the same one`;
  return new InvariantViolation(`${text}: ${used}`);
}

function asQuipuError(error: unknown): QuipuError {
  return error instanceof QuipuError
    ? error
    : new QuipuError("LOG_APPEND_UNKNOWN", "the append failed with an unexpected error", { cause: error });
}
