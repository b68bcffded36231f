/**
 * Applies the log of a shard outside a replica, and follows its splits and merges (docs/design/backup.md#replay).
 * Restores, recoveries, standbys and histories all use it.
 */
import { type Clock, invariant, type Lsn, QuipuError } from "@quipu/core";
import type { ShardMerge, ShardSplit, SlotSet } from "@quipu/routing";
import { recordNotUnderstood, splitState } from "@quipu/shard";
import { CounterMachine, readRecordId } from "@quipu/state";
import type { Workspace } from "@quipu/store";
import { type Chunks, recordsOf } from "../format/backup.ts";
import type { SlotClaim } from "./map-of-copies.ts";

export interface ReplayOptions {
  /** Lets other work run during a split. Without it, a split is done at once. */
  readonly clock?: Pick<Clock, "endOfTurn">;
  /** Has the files of the machines until the caller drops them. If absent, retained entries stay in memory. */
  readonly workspace?: Workspace | undefined;
  /** True if a difference from a hash in the log is only a warning. */
  readonly acceptsDivergence?: boolean | undefined;
  /** Receives warnings for the operator. */
  readonly warn?: ((text: string) => void) | undefined;
}

type RecordId = NonNullable<ReturnType<typeof readRecordId>>;

/** Gives a record to the machine, or passes over it. Returns false to pause the replay before that record. */
export type ApplyRecord = (position: Lsn, record: Uint8Array, header: RecordId) => boolean;

/** Begins a replay from a stored state. */
export type BeginReplay = () => Promise<Replay>;

/** The shard has taken over the slots of the merge's source. */
interface Takeover {
  readonly type: "takeover";
  readonly merge: ShardMerge;
}

/** Why a replay has stopped within a chunk. After `split`, it goes on only when {@link Replay.divide} has resolved. */
export type ReplayStop = Split | Takeover | { readonly type: "paused" };
type Split = { readonly type: "split" };

/** The replay of one shard. `Origin` is the split that has made the shard, if the replay of its parent has passed it. */
export class Replay<Origin extends ShardSplit | undefined = ShardSplit | undefined> {
  readonly shard: number;
  readonly machine: CounterMachine;
  readonly origin: Origin;
  readonly #options: ReplayOptions;
  /** The last position that was applied or passed over. Never decreases. */
  #position: Lsn;

  constructor(shard: number, machine: CounterMachine, origin: Origin, options: ReplayOptions = {}) {
    this.shard = shard;
    this.machine = machine;
    this.origin = origin;
    this.#options = options;
    this.#position = machine.appliedLsn;
    if (options.acceptsDivergence !== true) return;
    machine.check.onMismatch = ({ difference }) => {
      if (machine.check.checkedUpTo < Infinity)
        options.warn?.(`Shard ${shard} replays to different results: ${difference}.`);
      machine.check.checkedUpTo = Infinity;
    };
  }

  /** Replays a log to its end. Yields each change of the shard's slots, and each pause. */
  async *follow(
    log: Chunks,
    apply: ApplyRecord,
  ): AsyncGenerator<Exclude<ReplayStop, Split> | (Split & { readonly child: Replay<ShardSplit> }), void> {
    const checked: ApplyRecord = (position, record, header) => {
      // A split or a flush leaves a backlog, and a machine with a backlog compares no hashes.
      this.machine.workOffBacklog(Infinity);
      return apply(position, record, header);
    };
    for await (const chunk of log) {
      for (;;) {
        do await this.readAhead(chunk);
        while (this.machine.mustReadAheadAgain);
        const stop = this.advance(chunk, checked);
        if (stop === undefined) break;
        yield stop.type === "split" ? { ...stop, child: await this.divide() } : stop;
      }
      await this.#options.workspace?.maintain(this.machine);
    }
  }

  /** Reads the blocks that the chunk needs, so that {@link Replay.advance} does not wait for the disk. */
  async readAhead(chunk: Uint8Array): Promise<void> {
    if (this.machine.retained.files.length === 0) return;
    const records: Uint8Array[] = [];
    try {
      for (const [position, record] of recordsOf(chunk)) if (position > this.#position) records.push(record);
    } catch {
      // The replay reports a damaged chunk, after the records before the damage.
    }
    await this.machine.readAheadAll(records);
  }

  /**
   * Replays the new records of a chunk, up to the first change of the shard's slots. Returns undefined at the end of the
   * chunk. Throws VERSION_TOO_OLD, LOG_CORRUPT, BACKUP_CORRUPT, and what the machine throws, such as STATE_DIVERGED.
   */
  advance(chunk: Uint8Array, apply: ApplyRecord): ReplayStop | undefined {
    const { machine, shard } = this;
    invariant(machine.stateSplit === undefined, `B2: shard ${shard} goes on at ${this.#position} before it is divided`);
    try {
      let previous = -1;
      for (const [position, record] of recordsOf(chunk)) {
        if (position <= previous) throw new QuipuError("BACKUP_CORRUPT", `position ${position} follows ${previous}`);
        previous = position;
        // Pieces of an archive may overlap.
        if (position <= this.#position) continue;
        if (!apply(position, record, understoodHeader(position, record, machine))) return { type: "paused" };
        this.#position = position;
        if (machine.appliedLsn !== position) continue;
        if (machine.stateSplit !== undefined) return { type: "split" };
        const merge = machine.appliedMerge;
        if (merge !== undefined && !machine.isFrozen) return { type: "takeover", merge };
      }
      return undefined;
    } catch (error) {
      throw this.#failure(error);
    }
  }

  /** Carries out the split that the last record has begun, and resolves to the replay of the child. */
  async divide(): Promise<Replay<ShardSplit>> {
    const { shard, machine } = this;
    const { clock, workspace } = this.#options;
    const { stateSplit } = machine;
    invariant(stateSplit !== undefined, `B2: shard ${shard} is divided at ${machine.appliedLsn} without a split`);
    try {
      if (clock === undefined) while (stateSplit.next(Infinity));
      else await splitState(machine, clock, () => false);
    } catch (error) {
      throw this.#failure(error);
    }
    const { child, epoch, leaving, isPlanned } = stateSplit.split;
    const { appliedLsn: base } = stateSplit.child;
    invariant(
      base > machine.appliedLsn,
      `B3: shard ${child} begins at ${base}, its parent is at ${machine.appliedLsn}`,
    );
    workspace?.add(stateSplit.child);
    const origin = { shard, child, epoch, leaving, ...(isPlanned === true && { isPlanned }) };
    return new Replay(child, stateSplit.child, origin, this.#options);
  }

  /** Stores the present state, from which one more replay can begin. Resolves to undefined without a workspace. */
  async keep(): Promise<BeginReplay | undefined> {
    const [{ shard, origin, machine }, options, copy] = [this, this.#options, new CounterMachine()];
    if (machine.check.voidedAt > machine.check.checkedUpTo) copy.check.voidedAt = machine.check.voidedAt;
    const load = await options.workspace?.keep(machine, copy);
    return load && (() => load().then(() => new Replay(shard, copy, origin, options)));
  }

  /** Called when no more hashes follow. Throws STATE_DIVERGED if those since `position` have all differed (H5). */
  requireChecked(position: number): void {
    const { check } = this.machine;
    if (check.checkedUpTo >= position) return;
    try {
      if (check.doubt !== undefined) check.onMismatch(check.doubt);
      else this.#options.warn?.(`The last changes of shard ${this.shard} are not checked: no hash follows them.`);
    } catch (error) {
      throw this.#failure(error);
    }
  }

  /** `firstSlots` count if the shard has never changed its slots, since its state then does not name them. */
  claim(firstSlots: SlotSet): SlotClaim {
    const { shard, origin, machine } = this;
    const { slots = firstSlots, epoch, isFrozen, appliedLsn: position } = machine;
    return { shard, slots, epoch: isFrozen ? epoch - 1 : epoch, position, origin };
  }

  #failure(cause: unknown): unknown {
    return withSubject(`the log of shard ${this.shard} cannot be replayed`, cause);
  }
}

/** Decodes the header of a record. Throws VERSION_TOO_OLD or LOG_CORRUPT. */
function understoodHeader(position: Lsn, record: Uint8Array, { featureLevelMax }: CounterMachine): RecordId {
  const header = readRecordId(record, featureLevelMax);
  if (header === undefined) throw recordNotUnderstood(position, record, featureLevelMax);
  return header;
}

/** Puts `subject` before the message of an expected failure. Its code stays, and so do other errors. */
export function withSubject(subject: string, cause: unknown): unknown {
  return cause instanceof QuipuError ? new QuipuError(cause.code, `${subject}: ${cause.message}`, { cause }) : cause;
}
