/**
 * The replicated state machine: applies records and returns outcomes. It is deterministic and accepts any bytes, so
 * every replica reaches the same state and the same outcomes.
 *
 * The node that wrote a record applies it command by command, so that it can answer each caller: beginRecord, applyNext
 * until remainingCommands is 0, endRecord. Replay uses apply.
 *
 * An exception in any of these methods is a bug. It is thrown as an {@link ApplyFailure}, and the machine applies and
 * stores nothing after it. The same goes for a {@link HashMismatch}: the state is not the one that a record names.
 */
import { ByteReader, DecodeError, invariant, type Lsn, QuipuError, version as ownVersion } from "@quipu/core";
import type { SlotSet } from "@quipu/routing";
import type { CounterFailpoint } from "@quipu/tables/common/failpoint";
import { featureLevelMax as versionsFeatureLevelMax, requireStateLevel } from "@quipu/tables/common/feature-level";
import { firstFieldDatabase } from "@quipu/tables/common/field-name";
import { defaultLimits, type MachineLimits } from "@quipu/tables/common/limits";
import { failure, isZero, nil, type OutcomeValue, RunOutcome } from "@quipu/tables/common/outcome";
import { readRecordId, RecordHeader } from "@quipu/tables/common/record-header";
import type { CommandId, Resumed } from "@quipu/tables/common/resumed";
import { opcodeRun, readRun } from "@quipu/tables/common/run-layout";
import type { EntryCursor } from "@quipu/tables/common/store-entry";
import { Lookahead } from "@quipu/tables/counters/lookahead";
import type { RetainedTable } from "@quipu/tables/retained/retained-table";
import type { Admission } from "@quipu/tables/sessions/writers";
import { noteShortages } from "@quipu/tables/common/shortage";
import { type AccessChecker, State } from "@quipu/tables/state";
import type { Waiting } from "@quipu/tables/storage/intents";
import { encodeStepAnswer, type StepAnswer } from "@quipu/tables/transactions/answers";
import { applyEncodedRun } from "../access/apply-run.ts";
import { removeOverdueOfRun } from "../access/overdue.ts";
import { ApplyFailure, type FailedWork } from "../apply/apply-failure.ts";
import { applyEncodedOnce, replyIsPending } from "../apply/apply-once.ts";
import { applySession } from "../apply/apply-session.ts";
import { applyTransaction } from "../apply/apply-transaction.ts";
import { abandonMerge, applyMerge } from "../merge/apply-merge.ts";
import { MergeExport } from "../merge/merge-export.ts";
import type { AwaitLock } from "../operations/locks.ts";
import { applyOperation } from "../operations/operations.ts";
import { readCommand, readStep } from "../record/codec.ts";
import { type Command, operationsOf, type SessionCommand } from "../record/command.ts";
import { opcodes } from "../record/opcodes.ts";
import { exhaustedOfSender, readUsers } from "../record/record-users.ts";
import { commandOf, readSent } from "../record/record.ts";
import { isStep, type TransactionStep } from "../record/step-commands.ts";
import { StateScriptRunner } from "../scripts/script-runner.ts";
import { applySplit } from "../split/apply-split.ts";
import { SplitPreparation, StateSplit } from "../split/state-split.ts";
import { applyStep, voidStep } from "../transactions/apply-step.ts";
import { needsNow } from "../transactions/needs.ts";
import {
  enqueue,
  isAddFree,
  mustStillWait,
  repeatsPending,
  Stall,
  stallOf,
  stallOfRun,
} from "../transactions/stall.ts";
import { CrossingWatch } from "../watch/crossing-watch.ts";
import { KeyWatch, type KeyWatcher } from "../watch/key-watch.ts";
import {
  beginLoad,
  finishLoad,
  type FrozenChanges,
  FrozenSet,
  hasBacklog,
  loadCounter,
  loadEntry,
  snapshotEntries,
  type StoreEntry,
  workOffBacklog,
} from "./checkpoint.ts";
import { timeBroughtBy } from "./cut.ts";
import { endDue, endFreedGrants, endLeftovers, keepUp } from "./end-due.ts";
import { MachineView } from "./machine-view.ts";
import { HashMismatch, ReplayCheck } from "./replay-check.ts";

/** Results of applyNext, which say where the outcome is. */
export const commandWasRun = 0;
export const commandHasOutcome = 1;
/**
 * The command waits for a transaction or a lock. Its outcome comes with a later record, from
 * {@link CounterMachine.resumeNext}.
 */
export const commandWaits = 2;

/**
 * The fewest fencing tokens that a restore skips. No lock can have used more since a backup: a thousand a second, for
 * thirty years.
 */
const tokensSkippedMin = 1_000_000_000_000;
/** The most fencing tokens that a restore skips, so that a clock that is centuries ahead does not use them up. */
const tokensSkippedMax = 4 * tokensSkippedMin;

/**
 * Describes, in an {@link ApplyFailure}, the machine's work before the first command of a record and after the last
 * one.
 */
const endingWork = "the removal of expired entries";

/** The options of a machine. The limits must be equal on all replicas, because they decide outcomes. */
export interface MachineOptions extends Partial<MachineLimits> {
  /** Seed of the hash tables, which clients do not know. It influences only speed. */
  readonly seed?: number;
  /** The highest feature level that this machine understands. Tests set it to act as other versions. */
  readonly featureLevelMax?: number;
  /** The version of Quipu that this machine names in its hashes. Tests set it to act as other versions. */
  readonly version?: string;
  /** Tests only. */
  readonly failpoint?: CounterFailpoint;
  /** Tests only: called with each command that has just been applied, so that it can throw like a bug. */
  readonly beforeApply?: (command: Command) => void;
  /** Tests only: see `testing/claim-checker.ts`. */
  readonly checker?: (state: State) => AccessChecker;
}

/**
 * The state machine of one shard. The same records give the same state and outcomes on every replica. Throws
 * {@link ApplyFailure} on a bug, after which it must not be used.
 */
export class CounterMachine extends MachineView {
  readonly #options: MachineOptions;
  readonly featureLevelMax: number;
  readonly check: ReplayCheck;
  readonly #reader = new ByteReader();
  readonly #header = new RecordHeader();
  #remaining = 0;
  #inRecord = false;
  readonly #lookahead = new Lookahead();
  /** The number of upcoming commands that the lookahead has seen. Infinity if lookahead is off. */
  #prefetched = 0;
  #looksAhead = true;
  /** True after a command that could not be decoded, because the start of the next commands is then unknown. */
  #broken = false;
  #appliedLsn = 0 as Lsn;
  #frozen: FrozenSet | undefined;
  /** False while no store has the entries that are not dirty. */
  #isStored = false;
  #loadedEntries = 0;
  #metaLoaded = false;
  readonly run: RunOutcome = new RunOutcome();
  #outcome: OutcomeValue = nil;
  /** The answer to a step. It becomes an outcome only when asked for, because most replicas do not need it. */
  #answer: StepAnswer | undefined;
  /** The step that was applied last. */
  #step: TransactionStep | undefined;
  #preparation: SplitPreparation<CounterMachine> | undefined;
  #stateSplit: StateSplit<CounterMachine> | undefined;
  /** The size of the state at the last split, until a checkpoint has freed what has left. */
  #beforeSplit: { readonly bytes: number } | undefined;
  readonly #scriptRunner: StateScriptRunner;
  /** Undefined while no key is watched. */
  #watch: KeyWatch | undefined;
  readonly #crossings: CrossingWatch;
  readonly #beforeApply: MachineOptions["beforeApply"];
  #failure: ApplyFailure | undefined;
  /** `ApplyContext.exhausted` for each command of the record. Undefined if it is 0 for all. */
  #exhausted: readonly number[] | undefined;
  /** The part of `ApplyContext.exhausted` that all commands of the record have. */
  #shortages = 0;
  // The sizes of two tables before the first command of the record.
  #keysBefore = 0;
  #holdCostBefore = 0;

  constructor(options: MachineOptions = {}) {
    const { seed = 0, failpoint, beforeApply, checker, ...rest } = options;
    const { featureLevelMax = versionsFeatureLevelMax, version = ownVersion, ...limits } = rest;
    super(new State({ ...defaultLimits, ...limits }, seed, failpoint));
    this.#options = options;
    this.#beforeApply = beforeApply;
    this.state.checker = checker?.(this.state);
    this.#crossings = new CrossingWatch(this.state);
    this.#scriptRunner = new StateScriptRunner(this.state);
    this.state.scripts.runner = this.#scriptRunner;
    this.state.waitQueue.isInDoubt = ({ fields }) => repeatsPending(this.state, fields.bytes);
    this.featureLevelMax = featureLevelMax;
    this.check = new ReplayCheck(this.state, version);
  }

  /**
   * The outcome of the last command, if applyNext returned `commandHasOutcome`. Valid until the next command is
   * applied.
   */
  get outcome(): OutcomeValue {
    try {
      if (this.#answer !== undefined) this.#finishWith(encodeStepAnswer(this.#answer));
    } catch (error) {
      const commandId = this.state.waitQueue.running?.fields ?? { lsn: this.#appliedLsn, command: this.#commandIndex };
      throw this.failed(this.#failedCommand(commandId, this.#step as TransactionStep), error);
    }
    return this.#outcome;
  }

  #finishWith(outcome: OutcomeValue): typeof commandHasOutcome {
    this.#outcome = outcome;
    this.#answer = undefined;
    return commandHasOutcome;
  }

  /** The failure, once applying has thrown. The state is then half changed, and must not be shown to clients. */
  get failure(): ApplyFailure | undefined {
    return this.#failure;
  }

  /** Notes an exception in `work`, and returns the error to throw. */
  failed(work: FailedWork, cause: unknown): ApplyFailure {
    // The record never ends, so no other one begins, and no snapshot or checkpoint is made.
    this.#inRecord = true;
    this.#remaining = 0;
    return (this.#failure ??= new ApplyFailure(this.#appliedLsn, work, cause));
  }

  /** Notes an exception outside the commands of a record, and returns the error to throw. */
  #ownWorkFailed(cause: unknown): Error {
    if (!(cause instanceof HashMismatch)) return this.failed(endingWork, cause);
    this.failed(cause.comparison, cause);
    return cause;
  }

  #commandFailed(commandId: CommandId, bytes: Uint8Array, cause: unknown): ApplyFailure {
    try {
      return this.failed(this.#failedCommand(commandId, commandOf(bytes)), cause);
    } catch {
      // The command cannot be voided: its end is unknown, so the next commands cannot be found.
      return this.failed("a command that cannot be read", cause);
    }
  }

  #failedCommand({ lsn, command: index }: CommandId, command: Command): FailedWork {
    const commandId = { lsn, command: index };
    const branch = "transaction" in command ? this.state.branches.get(command.transaction) : undefined;
    const reserved = branch?.slots.flatMap(({ reservations }) => reservations)[0];
    return { commandId, command, isVoided: this.#isVoided(commandId), reserved };
  }

  #isVoided(commandId: CommandId): boolean {
    return this.#header.voided.some(({ lsn, command }) => lsn === commandId.lsn && command === commandId.command);
  }

  get remainingCommands(): number {
    return this.#remaining;
  }

  /** The last record seen, whether it was applied, a duplicate or void. */
  get appliedLsn(): Lsn {
    return this.#appliedLsn;
  }

  /**
   * Begins a record, and returns its admission. "duplicate": the record was applied before. "void": a number is missing
   * before it, its writer has a newer incarnation, its header is not understood, or the shard was split since its
   * commands were sent here. Neither changes anything. After "apply", log time has advanced and due entries have ended;
   * call applyNext next.
   */
  beginRecord(position: Lsn, record: Uint8Array): Admission {
    invariant(!this.#inRecord, `H3: record ${position} begins inside another, or after a failure`);
    invariant(this.state.split === undefined, `M2: record ${position} begins before the state is divided`);
    invariant(position > this.#appliedLsn, `position went back: ${this.#appliedLsn} -> ${position}`);
    const previous = this.#appliedLsn;
    this.#appliedLsn = position;
    try {
      this.#reader.reset(record);
      this.state.appliedMerge = undefined;
      if (!this.#header.read(this.#reader, this.featureLevelMax)) return "void";
      this.check.beforeRecord(previous, this.#header);
      const admission = this.#begin(position, record);
      if (admission !== "apply") this.check.afterRecord(position, this.#header);
      return admission;
    } catch (error) {
      throw this.#ownWorkFailed(error);
    }
  }

  #begin(position: Lsn, record: Uint8Array): Admission {
    const state = this.state;
    // Check the epoch before the record's number, because the writer reuses the number of such a record.
    const isVoid = this.#header.epoch !== state.epoch && state.failpoint !== "older-epoch-applied";
    if (isVoid) return "void";
    const admission = state.writers.admit(this.#header);
    if (admission !== "apply") return admission;
    state.lsn = position;
    state.index = 0;
    this.#crossings.beginRecord();
    this.#watch?.beginRecord(record);
    if (this.#header.featureLevel > state.featureLevel) state.featureLevel = this.#header.featureLevel;
    if (this.#header.stampMs > state.logTimeMs) state.logTimeMs = this.#header.stampMs;
    state.clockMs = Math.max(state.logTimeMs, this.#header.clockMs);
    state.doubt(state.clockMs);
    state.context.clockLagMs = this.#header.clockMs === 0 ? 0 : state.clockMs - this.#header.clockMs;
    if (state.waitQueue.ended.length > 0) state.waitQueue.ended = [];
    state.context.exhausted = 0;
    this.#exhausted = this.#header.hasExhausted ? this.#readExhausted() : undefined;
    // A frozen shard changes no entry. Only its log time goes on, for the backups and standbys that wait for it.
    if (!this.isFrozen) endDue(state, this.#reader.remaining);
    this.#keysBefore = state.counters.size;
    this.#holdCostBefore = state.holds.cost;
    state.context.exhausted = this.#shortages = noteShortages(
      state.shortageEnds,
      this.#header.shortages,
      state.logTimeMs,
    );
    state.noteOverdue();
    this.#remaining = this.#header.commandCount;
    this.#inRecord = true;
    this.#broken = this.isFrozen;
    this.#prefetched = this.#looksAhead ? 0 : Infinity;
    return "apply";
  }

  #readExhausted(): readonly number[] {
    const { source, end } = this.#reader;
    const { usersBytes, commandCount } = this.#header;
    return readUsers(source.subarray(end, end + usersBytes), commandCount).map(exhaustedOfSender);
  }

  /** Applies the next command: {@link commandWasRun}, {@link commandHasOutcome} or {@link commandWaits}. */
  applyNext(): 0 | 1 | 2 {
    invariant(this.#remaining > 0, "no command left in the record");
    this.#takeCommands(1);
    if (!this.#broken) {
      const { source, position, end } = this.#reader;
      try {
        if (this.#prefetched === 0)
          this.#prefetched = this.state.counters.prefetch(this.#lookahead, source, position, end);
        this.#prefetched--;
        const hash = this.#lookahead.takeHash();
        if (this.#header.voided.length === 0 && this.#beforeApply === undefined) return this.#applyEncoded(hash);
        return this.#applyUnlessVoided({ lsn: this.#appliedLsn, command: this.#commandIndex }, hash);
      } catch (error) {
        if (!(error instanceof DecodeError)) {
          const commandId = { lsn: this.#appliedLsn, command: this.#commandIndex };
          throw this.#commandFailed(commandId, source.subarray(position, end), error);
        }
        this.#broken = true;
        this.#lookahead.forget();
      }
    }
    this.state.index++;
    return this.#finishWith(failure("INVALID_ARGUMENT"));
  }

  /** Moves on by `count` commands, and takes the limits of the user who sent the last one. */
  #takeCommands(count: number): void {
    this.#remaining -= count;
    if (this.#exhausted !== undefined)
      this.state.context.exhausted = (this.#exhausted[this.#commandIndex] ?? 0) | this.#shortages;
  }

  /**
   * Skips the next commands, which end at `end` and have `indexes` operations. A machine that replays only some slots
   * calls this instead of applyNext, for commands whose keys are all in other slots. If the command is a `batch`, its
   * session still records its number.
   */
  pass(end: number, commands: number, indexes: number, batch?: SessionCommand): void {
    invariant(commands <= this.#remaining, `${commands} commands passed, ${this.#remaining} left in the record`);
    this.#takeCommands(commands);
    // Few commands are applied, so it is not worth looking at the next ones.
    this.#looksAhead = false;
    this.#lookahead.forget();
    this.#prefetched = Infinity;
    if (batch !== undefined) applySession(this.state, { ...batch, operations: [] });
    this.#reader.reset(this.#reader.source, end, this.#reader.end);
    this.state.index += indexes;
  }

  #applyUnlessVoided(commandId: CommandId, hash: number | undefined): 0 | 1 | 2 {
    if (this.#isVoided(commandId)) return this.#skipVoided();
    const { source, position, end } = this.#reader;
    const result = this.#applyEncoded(hash);
    if (result !== commandWaits) this.#beforeApply?.(commandOf(source.subarray(position, end)));
    return result;
  }

  /**
   * Skips a voided command. It still uses up its indexes, so that a history that skips it computes the same positions.
   */
  #skipVoided(): 0 | 1 {
    const reader = this.#reader;
    if (reader.source[reader.position] !== opcodeRun) {
      const command = readSent(reader);
      this.state.index += operationsOf(command).length;
      if (isStep(command)) voidStep(this.state, command);
      return this.#finishWith(failure("INTERNAL"));
    }
    reader.u8();
    const { count, delta } = readRun(reader);
    this.state.index += count;
    Object.assign(this.run, { count, delta, admitted: 0, first: 0, rejection: "INTERNAL", detail: undefined });
    return commandWasRun;
  }

  #applyEncoded(hash: number | undefined): 0 | 1 | 2 {
    const reader = this.#reader;
    const state = this.state;
    state.context.outcomeBytesLeft = state.limits.outcomeBytesMax;
    state.budget.begin(this.#header.stepsMax || state.limits.requestStepsMax);
    state.holds.moveClosed();
    const start = reader.position;
    const opcode = reader.u8();
    // If the key has no intent, this check is all that transactions cost a command. For a field, `hash` is the hash
    // code of the field's name, but the key of its hash may have an intent too.
    const isContended =
      state.intents.size > 0 &&
      (state.intents.mayConcern(hash) || (reader.source[start + 1] as number) >= firstFieldDatabase) &&
      state.waitQueue.running === undefined;
    if (opcode === opcodeRun) {
      const stall = isContended ? stallOfRun(state, reader, hash) : undefined;
      if (stall !== undefined) return this.#wait(stall, start, null);
      if (state.hasOverdue) removeOverdueOfRun(state, reader);
      applyEncodedRun(state, reader, this.run, hash);
      return commandWasRun;
    }
    if (opcode === opcodes.once && (!isContended || isAddFree(state, reader))) return this.#applyOnce(start);
    const step = readStep(reader, opcode);
    if (step !== undefined) {
      const answer = applyStep(state, step);
      if (answer instanceof Stall) return this.#wait(answer, start, step);
      this.#step = step;
      this.#answer = answer;
      return commandHasOutcome;
    }
    reader.reset(reader.source, start, reader.end);
    return this.#applyCommand(readCommand(reader) as Exclude<Command, TransactionStep>, isContended, start);
  }

  #applyCommand(command: Exclude<Command, TransactionStep>, isContended: boolean, start: number): 0 | 1 | 2 {
    const state = this.state;
    if (command.type === "split") return this.#finishWith(applySplit(state, command, this.#header.commandCount === 1));
    if (command.type === "merge") return this.#finishWith(applyMerge(state, command, this.#header.commandCount === 1));
    if (isContended) {
      const needs = needsNow(state, command);
      if (needs === undefined) return this.#finishWith(failure("OVERLOADED"));
      const stall = stallOf(state, needs);
      if (stall !== undefined) return this.#wait(stall, start, null);
    }
    if (command.type === "once") return this.#applyOnce(start);
    if (command.type === "session") return this.#finishWith(applySession(state, command));
    if (command.type === "transaction") return this.#finishWith(applyTransaction(state, command));
    if (command.type === "awaitLock") return this.#awaitLock(command);
    return this.#finishWith(applyOperation(state, command));
  }

  #applyOnce(start: number): 1 | 2 {
    const state = this.state;
    const reader = this.#reader;
    const { index } = state;
    reader.reset(reader.source, start + 1, reader.end);
    const outcome = applyEncodedOnce(state, reader);
    if (outcome !== replyIsPending) return this.#finishWith(outcome);
    state.index = index;
    const needs = needsNow(state, commandOf(reader.source.subarray(start, reader.position)));
    const stall = needs && stallOf(state, needs, true);
    return stall === undefined ? this.#finishWith(outcome) : this.#wait(stall, start, null);
  }

  #awaitLock(command: AwaitLock): 1 | 2 {
    const state = this.state;
    const outcome = applyOperation(state, command);
    const lock = isZero(outcome) ? state.locks.find(command) : undefined;
    const waiter = lock?.waiters.find(({ token }) => token === command.token);
    // A command that has waited for a transaction gets its outcome now, and the client's node asks again.
    if (lock === undefined || waiter === undefined || state.waitQueue.running !== undefined)
      return this.#finishWith(outcome);
    state.locks.answerLater(lock, waiter, { lsn: state.lsn, command: this.#commandIndex }, state);
    return commandWaits;
  }

  /** Index in the record of the command that was just read. */
  get #commandIndex(): number {
    return this.#header.commandCount - this.#remaining - 1;
  }

  /** Adds the command that was just read to the wait queue, if there is room. */
  #wait(stall: Stall, start: number, step: TransactionStep | null): 1 | 2 {
    const bytes = this.#reader.source.slice(start, this.#reader.position);
    if (enqueue(this.state, stall, this.#commandIndex, bytes, step)) return commandWaits;
    return this.#finishWith(failure(repeatsPending(this.state, bytes) ? "INDOUBT" : "OVERLOADED"));
  }

  #run(waiting: Waiting): Resumed {
    const { waitQueue } = this.state;
    const { lsn, command, bytes, exhausted } = waiting.fields;
    this.state.context.exhausted = this.state.failpoint === "waiting-command-loses-limits" ? 0 : exhausted;
    waitQueue.running = waiting;
    this.#reader.reset(bytes);
    let result: 0 | 1 | 2;
    try {
      result = this.#applyUnlessVoided({ lsn, command }, undefined);
      invariant(result !== commandWaits, `X4: command ${lsn}/${command} waits again`);
    } catch (error) {
      throw this.#commandFailed({ lsn, command }, bytes, error);
    }
    const resumed: Resumed =
      result === commandHasOutcome
        ? { lsn, command, type: "outcome", outcome: this.outcome }
        : { lsn, command, type: "run", run: this.run };
    waitQueue.running = undefined;
    this.state.context.exhausted = 0;
    waitQueue.leave(waiting);
    return resumed;
  }

  #mustStillWait(waiting: Waiting): boolean {
    try {
      return !this.#isVoided(waiting.fields) && mustStillWait(this.state, waiting);
    } catch (error) {
      throw this.#commandFailed(waiting.fields, waiting.fields.bytes, error);
    }
  }

  /**
   * Runs the next waiting command that may run, and returns its outcome; undefined if there is none. Call it after the
   * last command of a record. The caller can read the state between calls; endRecord runs the remaining commands.
   */
  resumeNext(): Resumed | undefined {
    invariant(this.#inRecord && this.#remaining === 0, `resumed with ${this.#remaining} commands left`);
    try {
      return this.#resumeNext();
    } catch (error) {
      throw this.failed("the queue of commands that wait for transactions", error);
    }
  }

  #resumeNext(): Resumed | undefined {
    const { waitQueue } = this.state;
    this.state.context.exhausted = 0;
    const ended = waitQueue.ended.pop();
    if (ended !== undefined) return ended;
    for (let waiting = waitQueue.nextCandidate(); waiting !== undefined; waiting = waitQueue.nextCandidate()) {
      if (waitQueue.mayRun(waiting) && !this.#mustStillWait(waiting)) return this.#run(waiting);
    }
    return undefined;
  }

  /** Ends the record. `isWhole` is false if its last commands were left out, so that no other machine has this state. */
  endRecord(isWhole: boolean = true): void {
    invariant(this.#inRecord && this.#remaining === 0, `record ended with ${this.#remaining} commands left`);
    if (this.#failure !== undefined) throw this.#failure;
    try {
      if (this.state.waitQueue.hasCandidates) while (this.resumeNext() !== undefined);
      this.state.holds.moveClosed();
      if (!this.isFrozen) endFreedGrants(this.state);
      keepUp(this.state, this.#keysBefore, this.#holdCostBefore);
      if (this.state.counters.fields.leftovers > 0 && !this.isFrozen) endLeftovers(this.state);
      this.#inRecord = false;
      this.#crossings.endRecord();
      this.#watch?.endRecord();
      if (this.state.context.publications.length > 0) this.state.context.publications.length = 0;
      if (isWhole) this.check.afterRecord(this.#appliedLsn, this.#header);
    } catch (error) {
      throw this.#ownWorkFailed(error);
    }
  }

  /** Reports changes to `watcher` from the next record on, replacing any earlier watcher. Undefined stops watching. */
  watch(watcher: KeyWatcher | undefined): void {
    if (this.#failure !== undefined || this.isDiscarded) return;
    invariant(!this.#inRecord, "keys are watched from the middle of a record on");
    this.#watch?.close();
    this.#watch = watcher && new KeyWatch(this.state, this.#scriptRunner, watcher);
  }

  /**
   * Copies about `count` entries to the new shard before a split that will move the slots `leaving`, so that the split
   * is only a short pause. Commands see no change. Returns true if there are more entries. Later records create new
   * work; the split itself copies what is left.
   */
  prepareSplit(leaving: SlotSet, count: number): boolean {
    invariant(!this.#inRecord && this.state.split === undefined, "a split is prepared inside a record, or a split");
    return this.#preparationOf(leaving).next(count);
  }

  /** Estimates the memory of the copy for a split, until the new shard takes it over. */
  get copyBytes(): number {
    return (this.isSplitting ? this.#stateSplit : this.#preparation)?.child.memoryBytes ?? 0;
  }

  /** Estimates the memory of the entries that have left in a split, until the next checkpoint frees it. */
  get unfreedBytes(): number {
    return this.#beforeSplit === undefined ? 0 : Math.max(1, this.#beforeSplit.bytes - this.memoryBytes);
  }

  /**
   * Frees the keys of clients, to make room for the state that replaces this one. It yields every few milliseconds. The
   * position and the system database stay readable, but the machine applies and stores nothing any more.
   */
  *discardKeys(): Generator<void> {
    this.isDiscarded = true;
    this.abandonSplit();
    this.#stateSplit = undefined;
    this.#inRecord = true;
    try {
      yield* this.state.counters.discard();
    } catch (error) {
      // A half-changed state may break invariants.
      if (this.#failure === undefined) throw error;
    }
  }

  /** Drops the copy of {@link prepareSplit}, because that split will not happen. */
  abandonSplit(): void {
    this.#preparation?.close();
    this.#preparation = undefined;
  }

  #preparationOf(leaving: SlotSet): SplitPreparation<CounterMachine> {
    if (this.#preparation?.leaving.equals(leaving) === true) return this.#preparation;
    this.#preparation?.close();
    const child = new CounterMachine(this.#options);
    this.#preparation = new SplitPreparation(this.state, leaving, child, child.state);
    return this.#preparation;
  }

  /**
   * The split in progress, after a record that has split the shard; otherwise undefined. It divides the state and
   * builds that of the new shard. No record can be applied until it is complete.
   */
  get stateSplit(): StateSplit<CounterMachine> | undefined {
    const { split } = this.state;
    if (this.#stateSplit?.split !== split) this.#stateSplit = undefined;
    if (split !== undefined && !this.#inRecord && this.#stateSplit === undefined) {
      try {
        this.#beforeSplit = { bytes: this.memoryBytes + this.unfreedBytes };
        const onDivided = (): void => this.check.afterRecord(this.#appliedLsn, this.#header);
        this.#stateSplit = new StateSplit(this.state, split, this.#preparationOf(split.leaving), onDivided);
        const { check } = this;
        if (check.voidedAt > check.checkedUpTo) this.#stateSplit.child.check.voidedAt = check.voidedAt;
      } catch (error) {
        throw this.failed("the split of the shard", error);
      }
      this.#preparation = undefined;
    }
    return this.#stateSplit;
  }

  /** Begins to export this shard, which has these slots, for a merge. The caller must close the export. */
  beginExport(slots: SlotSet, waitingBytesMax?: number): MergeExport {
    return new MergeExport(this.state, slots, waitingBytesMax);
  }

  /**
   * For a restore to a moment at which a merge was not complete: a frozen source thaws, and a target drops what it has
   * imported.
   */
  abandonMerge(): void {
    invariant(!this.#inRecord, "a merge is abandoned inside a record");
    abandonMerge(this.state);
  }

  /** Applies a whole record, without outcomes. */
  apply(position: Lsn, record: Uint8Array): Admission {
    const admission = this.beginRecord(position, record);
    if (admission !== "apply") return admission;
    while (this.#remaining > 0) this.applyNext();
    this.endRecord();
    return admission;
  }

  /**
   * Applies the commands of a record up to the log time `untilMs`. Returns false if the record, or one of its commands,
   * is later; nothing after it may then be applied.
   */
  applyUntil(position: Lsn, record: Uint8Array, untilMs: number): boolean {
    const id = readRecordId(record, this.featureLevelMax);
    const isLater = id !== undefined && id.stampMs > untilMs && id.epoch === this.epoch;
    if (isLater && this.state.writers.expects(id)) return false;
    if (this.beginRecord(position, record) !== "apply") return true;
    while (this.#remaining > 0 && timeBroughtBy(this.#reader) <= untilMs) this.applyNext();
    const isWhole = this.#remaining === 0;
    this.#remaining = 0;
    this.endRecord(isWhole);
    return isWhole;
  }

  /**
   * Postpones the ends of idempotency keys and holds by `byMs`. The cluster did not run for this time, so nobody could
   * repeat a request or settle a hold (docs/design/backup.md#backups).
   */
  postponeEnds(byMs: number): void {
    invariant(!this.#inRecord && byMs >= 0, `ends move by ${byMs} ms`);
    this.state.retained.postpone(byMs);
    this.state.holds.postpone(byMs);
    this.state.branches.changeHolds((image) => this.state.holds.postponedImage(image, byMs));
    // The nodes that were short of room are gone.
    Object.assign(this.state.shortageEnds, { memoryMs: 0, diskMs: 0 });
  }

  /**
   * Forgets all locks and skips fencing tokens, because other clients may have held the locks after the moment to which
   * the state was restored (docs/design/state-machine.md#locks). New tokens are far above `highestToken`, the highest
   * that any cluster is known to have issued. The number skipped is the date `nowMs`, so a second restore stays ahead
   * of an unknown first one, unless that issued more than one token per ms in one slot.
   */
  forgetLocks(highestToken: number = 0, nowMs: number = 0): void {
    invariant(!this.#inRecord, "locks forgotten inside a record");
    const { locks, fencingTokens } = this.state;
    for (let id = 0; id < locks.entries.idLimit; id++) if (locks.entries.isPresent(id)) locks.drop(id);
    const skipped = Math.min(Math.max(Math.floor(nowMs), tokensSkippedMin), tokensSkippedMax);
    fencingTokens.skip(highestToken, skipped);
  }

  /** All entries in key order, except the retained ones that are in files. */
  snapshot(): readonly StoreEntry[] {
    invariant(!this.#inRecord && this.state.split === undefined, "snapshot inside a record");
    return snapshotEntries(this.state, this.#appliedLsn);
  }

  /**
   * Adds one entry of a snapshot or of the state store, in any order. The machine must not have applied a record.
   * Throws QuipuError STORE_CORRUPT if the entry cannot be decoded.
   */
  loadEntry(key: Uint8Array, value: Uint8Array): void {
    if (this.#loadedEntries === 0) beginLoad(this.state);
    const position = loadEntry(this.state, this.#reader, key, value);
    this.#loadedEntries++;
    if (position === undefined) return;
    requireStateLevel(this.state.featureLevel, this.featureLevelMax);
    this.#appliedLsn = position;
    this.state.lsn = position;
    this.#metaLoaded = true;
  }

  /** Like {@link CounterMachine.loadEntry}, for an entry in a block of a file. No key may come twice. */
  load(entry: EntryCursor): void {
    // The other tables may keep views of their entries, and the buffer of a file is used again.
    if (entry.prefix !== this.state.counters.prefix) return this.loadEntry(entry.key.slice(), entry.value.slice());
    if (this.#loadedEntries++ === 0) beginLoad(this.state);
    loadCounter(this.state, this.#reader, entry);
  }

  /** Makes a load of about `count` entries faster. Call it before the first one. */
  expectEntries(count: number): void {
    this.state.counters.expect(count);
  }

  /** Hashes the holds that were loaded since the last call, while they are in the processor's cache. */
  hashLoaded(): void {
    this.state.holds.tracker.hashLoaded();
  }

  /**
   * Completes a load. `from` is "store" if the entries come from this machine's own state store, so that none has to be
   * written there.
   */
  finishLoad(from: "store" | "snapshot" = "store"): void {
    if (this.#loadedEntries > 0 && !this.#metaLoaded) {
      throw new QuipuError("STORE_CORRUPT", `${this.#loadedEntries} entries, but none that says at which position`);
    }
    if (this.#loadedEntries > 0) finishLoad(this.state, from === "store");
    this.#isStored = from === "store";
    this.state.counters.removals.recent.since = this.#appliedLsn;
    this.state.noteOverdue();
  }

  /**
   * True for some time after a load, a split or a large flush: a state hash or a freeze would then take time in
   * proportion to the entries.
   */
  get hasBacklog(): boolean {
    return hasBacklog(this.state);
  }

  /**
   * Works on the backlog for as long as hashing `count` entries takes (about 0.1 µs each). Call it from time to time
   * while there is a backlog.
   */
  workOffBacklog(count: number): void {
    workOffBacklog(this.state, count);
  }

  /** The retained entries, for the store that has their files. */
  get retained(): Pick<RetainedTable, "files" | "setFiles" | "nowMs" | "dirtyCount" | "dropped"> {
    return this.state.retained;
  }

  /** Makes the next checkpoint write all entries that are in memory. Takes about 10 ms for each million. */
  markUnstored(): void {
    invariant(this.#frozen === undefined, "marked as unstored during a checkpoint");
    for (const { entries } of this.state.tables) entries.tracker.markAllDirty(entries.idLimit);
    this.#isStored = false;
  }

  /** Freezes the entries that have changed since the last freeze. Release it before the next one. */
  freezeChanges(): FrozenChanges {
    invariant(!this.#inRecord && this.state.split === undefined, "H3: frozen inside a record, or after a failure");
    invariant(this.#frozen === undefined, "frozen twice");
    const split = this.#beforeSplit;
    const released = (isWritten: boolean): void => {
      this.#isStored ||= isWritten;
      this.#frozen = undefined;
    };
    this.#frozen = new FrozenSet(this.state, this.#appliedLsn, !this.#isStored, released, () => {
      if (this.#beforeSplit === split) this.#beforeSplit = undefined;
    });
    return this.#frozen;
  }
}
