/**
 * Numbers this node's records, keeps a bounded number of appends in flight and repeats what the log may have
 * lost: go-back-N over record ids.
 *
 * A record is resolved when it comes back in log order and is applied, not when its append resolves. The state
 * machine accepts only last + 1 of an incarnation, so repeating a record is always safe; skipping one never is.
 */
import { type Clock, invariant, InvariantViolation, QuipuError } from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import { firstEpoch } from "@quipu/routing";
import { type CounterMachine, type RecordId, withoutCommands } from "@quipu/state";
import type { ReplicaLimits } from "../common/limits.ts";
import type { ReplicaFailpoint } from "../common/failpoint.ts";
import type { Batch } from "./batch.ts";
import type { LogClock } from "./log-clock.ts";
import type { ReplicaOptions, WriterIdentity } from "./replica-options.ts";

/** Where records go. */
export type ProposerLog = Pick<VirtualLog, "append" | "chain">;

export interface ProposerHooks {
  /** Surely not in the log, now or later: the callers may be told so. */
  refused(batch: Batch, error: QuipuError): void;
  /** Room for another record. `outage`: the log has had no leader for long, so what waits would wait in vain. */
  ready(outage?: QuipuError): void;
  /** So many more records are unresolved; negative: fewer. */
  inFlight(change: number): void;
}

/** Share of a record's usual duration to wait for more commands. Timers are exact to a millisecond, so below 4 ms there is no wait. */
const gatherRatio = 0.25;

export class Proposer {
  readonly #log: ProposerLog;
  readonly #clock: Clock;
  /** Never changes once a record was submitted. */
  #identity: WriterIdentity;
  readonly #limits: ReplicaLimits;
  /** Lower once other nodes write to the log too. */
  recordsInFlightMax: number;
  readonly #hooks: ProposerHooks;
  readonly #failpoint: ReplicaFailpoint | undefined;
  /** Unresolved records in the order of their numbers, which are consecutive. */
  readonly #unresolved: Batch[] = [];
  #nextNumber = 1;
  /** Appends whose promise has not settled. */
  #appending = 0;
  /** Set by a failed append: nothing new is appended until all have settled and the rest was repeated. */
  #failure: QuipuError | undefined;
  #retryTimer: (() => void) | undefined;
  /** Repetitions since a record was last resolved. */
  #repetitions = 0;
  #closed = false;
  /** How long a record takes from its first append until it is applied, smoothed. */
  #recordMs = 0;
  /** Ends the wait for those who ask again. */
  #gathering: (() => void) | undefined;

  constructor(
    log: ProposerLog,
    clock: Clock,
    identity: WriterIdentity,
    limits: ReplicaLimits,
    hooks: ProposerHooks,
    failpoint?: ReplicaFailpoint,
  ) {
    this.#log = log;
    this.#clock = clock;
    this.#identity = identity;
    this.#limits = limits;
    this.recordsInFlightMax = limits.recordsInFlightMax;
    this.#hooks = hooks;
    this.#failpoint = failpoint;
  }

  /**
   * Once the log is replayed, before the first record: on a disk that was set back this life may have the incarnation of an earlier
   * one, and its records would be taken for repetitions.
   */
  async outrankEarlierLives(machine: CounterMachine, raise: ReplicaOptions["raiseIncarnation"]): Promise<void> {
    const { node, incarnation } = this.#identity;
    const used = machine.currentIncarnation(node);
    if (used < incarnation) return;
    if (raise === undefined) throw notAlone(node, used, incarnation);
    this.#identity = await raise(used);
  }

  /** Before the first record. */
  beginAs(identity: WriterIdentity): void {
    invariant(!this.#hasBegun, "the identity of a writer changes before its first record only");
    this.#identity = identity;
  }

  get node(): number {
    return this.#identity.node;
  }

  /** Behind each record. */
  checkAlone(machine: CounterMachine): void {
    const { node, incarnation } = this.#identity;
    const used = machine.currentIncarnation(node);
    if (used > incarnation && this.#hasBegun) throw notAlone(node, used, incarnation);
  }

  /** The number of a record that this life has written; undefined: another one has. */
  ownNumber({ node, incarnation, number, isRemote }: RecordId): number | undefined {
    const isOwn = this.#hasBegun && node === this.#identity.node && incarnation === this.#identity.incarnation;
    return isOwn && isRemote !== true ? number : undefined;
  }

  /** While the log is replayed nothing in it can be its own. */
  get #hasBegun(): boolean {
    return this.#nextNumber > 1;
  }

  get identity(): WriterIdentity {
    return this.#identity;
  }

  get inFlight(): number {
    return this.#unresolved.length;
  }

  /** Oldest first. Changed by any call. */
  get unresolved(): readonly Batch[] {
    return this.#unresolved;
  }

  /** True if {@link submit} may be called. */
  get hasRoom(): boolean {
    if (this.#gathering !== undefined) return false;
    return !this.#closed && this.#failure === undefined && this.#unresolved.length < this.recordsInFlightMax;
  }

  /** Finishes the batch's record and appends it. */
  submit(
    batch: Batch,
    stampMs: number,
    { level, epoch = firstEpoch }: { readonly level: number; readonly epoch?: number },
    clock: Pick<LogClock, "clockMs" | "isClockHeard">,
  ): void {
    invariant(this.hasRoom, `no room: ${this.#unresolved.length} records in flight`);
    batch.number = this.#nextNumber++;
    const id = { ...this.#identity, number: batch.number, epoch };
    batch.record = batch.builder.finish(id, stampMs, level, clock.clockMs(), clock.isClockHeard);
    batch.submittedMs = this.#clock.monotonicMs();
    this.#unresolved.push(batch);
    this.#hooks.inFlight(1);
    this.#append(batch);
  }

  /** The batch whose record is `number`, which must be the oldest unresolved one; it counts as resolved from here. */
  resolve(number: number): Batch {
    const batch = this.#unresolved.shift();
    invariant(
      batch !== undefined && batch.number === number,
      `applied own record ${number}, expected ${batch?.number ?? "none"}`,
    );
    this.#hooks.inFlight(-1);
    this.#repetitions = 0;
    batch.committedMs = this.#clock.monotonicMs();
    this.#recordMs += (batch.committedMs - batch.submittedMs - this.#recordMs) / 8;
    return batch;
  }

  /** A record is about to be answered, and others wait: theirs goes a little later, with those who ask again at once. */
  gather(): void {
    const { engine = "" } = this.#log.chain().segments.at(-1) ?? {};
    const waitMs = Math.min(this.#limits.gatherMsMax[engine] ?? 0, Math.floor(this.#recordMs * gatherRatio));
    if (waitMs < 1 || this.#gathering !== undefined || this.#closed) return;
    this.#gathering = this.#clock.setTimer(waitMs, () => {
      this.#gathering = undefined;
      this.#hooks.ready();
    });
  }

  /**
   * The shard was split, so these records are void, wherever they are. The next one gets the number of the first of them.
   */
  takeBack(): readonly Batch[] {
    this.#retryTimer?.();
    this.#retryTimer = undefined;
    this.#failure = undefined;
    this.#repetitions = 0;
    this.#nextNumber = this.#unresolved[0]?.number ?? this.#nextNumber;
    return this.#takeAll();
  }

  /** Takes nothing more. Returns what is unresolved, oldest first: each may be in the log, or appear in it. */
  close(): readonly Batch[] {
    this.#closed = true;
    this.#retryTimer?.();
    this.#gathering?.();
    return this.#takeAll();
  }

  #takeAll(): readonly Batch[] {
    this.#hooks.inFlight(-this.#unresolved.length);
    return this.#unresolved.splice(0);
  }

  #append(batch: Batch): void {
    const { number } = batch;
    this.#appending += 1;
    this.#log.append([batch.record]).then(
      () => this.#settled(batch, number, undefined),
      (error: unknown) => this.#settled(batch, number, asQuipuError(error)),
    );
  }

  #settled(batch: Batch, number: number, error: QuipuError | undefined): void {
    this.#appending -= 1;
    if (this.#closed) return;
    // Deliveries come before promises, so it is normally applied by now, and the batch may be in use again for another
    // record. Where an engine is late the record stays unresolved until it is read.
    if (batch.number === number && error?.outcome !== "definite") batch.maybeInLog = true;
    if (batch.number === number && error?.code === "VALUE_TOO_LARGE") batch.tooLarge = error;
    if (error !== undefined) this.#failure ??= error;
    if (this.#failure !== undefined && this.#appending === 0) this.#recover(this.#failure);
  }

  /** All appends have settled and at least one failed. */
  #recover(failure: QuipuError): void {
    // Only all together: one that may be in the log must be filled, and so must every number before it; and a refusal
    // behind it would overtake its replies, which callers get in the order of submission.
    if (this.#unresolved.every((batch) => !batch.maybeInLog)) {
      const refused = this.#takeAll();
      this.#nextNumber = refused[0]?.number ?? this.#nextNumber;
      this.#failure = undefined;
      for (const batch of refused) this.#hooks.refused(batch, failure);
      this.#hooks.ready(failure.code === "NOQUORUM" ? failure : undefined);
      return;
    }
    // Repeated as it is, it would be refused for ever, and so would be all behind it. Was it in the log before, this is a repeat.
    for (const batch of this.#unresolved)
      if (batch.tooLarge !== undefined) batch.record = withoutCommands(batch.record);
    const { retryDelayMs, retryDelayMsMax } = this.#limits;
    const delayMs = Math.min(retryDelayMs * 2 ** Math.min(this.#repetitions, 16), retryDelayMsMax);
    this.#repetitions += 1;
    this.#retryTimer = this.#clock.setTimer(delayMs, () => this.#repeat());
  }

  /** Tests only: a repeat that its log cannot recognise as one. */
  #renumber(): void {
    for (const batch of this.#unresolved) {
      batch.number = this.#nextNumber++;
      batch.record = batch.record.slice();
      new DataView(batch.record.buffer).setFloat64(12, batch.number, true);
    }
  }

  /** Go-back-N: every unresolved record again, in order, under the same numbers. */
  #repeat(): void {
    this.#retryTimer = undefined;
    this.#failure = undefined;
    if (this.#failpoint === "resubmit-with-new-number") this.#renumber();
    for (const batch of this.#unresolved) this.#append(batch);
    this.#hooks.ready();
  }
}

function notAlone(node: number, used: number, incarnation: number): InvariantViolation {
  const text = `another process writes as node ${node} with an incarnation above ${incarnation}, or wrote with the same`;
  return new InvariantViolation(`${text}: ${used}`);
}

function asQuipuError(error: unknown): QuipuError {
  return error instanceof QuipuError
    ? error
    : new QuipuError("LOG_APPEND_UNKNOWN", "the log failed without saying how", { cause: error });
}
