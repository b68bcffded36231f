/** One shard of the cluster that a standby cluster follows, and its door, which answers reads only. */
import { type Clock, lsn, type Lsn, QuipuError } from "@quipu/core";
import {
  Applier,
  type Caller,
  type HandlerRequest,
  HeldReads,
  ReadQueue,
  type ReplicaHandler,
  type TakenBack,
} from "@quipu/shard";
import type { CounterMachine } from "@quipu/state";
import { recordsOf } from "../format/content.ts";
import { understoodHeader } from "../restore/restored-machine.ts";

/** Longer than another cluster needs for an election. */
const readDeadlineMs = 5_000;

/** Of the entries that a split has left behind, so much is swept with each chunk: about a millisecond. */
const backlogPerChunk = 10_000;

export interface FollowedShardOptions {
  readonly shard: number;
  readonly machine: CounterMachine;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
  /** Applies everything that was acknowledged before the call. Rejects if the other cluster cannot be reached. */
  readonly catchUp: () => Promise<void>;
  readonly readOnly: () => QuipuError;
}

export class StandbyShard implements ReplicaHandler {
  readonly shard: number;
  readonly machine: CounterMachine;
  readonly #options: FollowedShardOptions;
  readonly #applier: Applier;
  readonly #reads: ReadQueue;
  /** While the state is divided. */
  #held: TakenBack[] | undefined;
  /** Log time of the last record with commands. */
  changedMs: number;

  constructor(options: FollowedShardOptions) {
    const { shard, machine, clock, catchUp } = options;
    this.#options = options;
    this.shard = shard;
    this.machine = machine;
    this.changedMs = machine.logTimeMs;
    const tail = async (): Promise<{ readonly tail: Lsn }> => {
      await catchUp();
      return { tail: lsn(machine.appliedLsn + 1) };
    };
    const late = (text: string): QuipuError => new QuipuError("NOT_READY", text);
    const heldReads = new HeldReads(machine, clock, () => undefined);
    this.#applier = new Applier(machine, () => clock.monotonicMs(), undefined, undefined, heldReads);
    this.#reads = new ReadQueue(this.#applier, machine, clock, tail, readDeadlineMs, late);
  }

  /** Applies the records that are new here, up to a split. Throws LOG_CORRUPT, VERSION_TOO_OLD. */
  apply(chunk: Uint8Array): void {
    const { machine } = this;
    for (const [position, record] of recordsOf(chunk)) {
      if (position <= machine.appliedLsn) continue;
      const { commandCount } = understoodHeader(position, record, machine);
      machine.apply(position, record);
      if (commandCount > 0) this.changedMs = machine.logTimeMs;
      if (machine.stateSplit !== undefined) break;
    }
    if (!machine.isDividing) this.#applier.owed.releaseReads();
    this.#reads.advance(machine.appliedLsn + 1);
    // No checkpoint is written here. That needs no memory beyond the entries: each counts as changed once, and a removed one goes at once.
    if (machine.hasBacklog) machine.workOffBacklog(backlogPerChunk);
  }

  /** The shard was split, and its state is being divided: requests wait. */
  beginSplit(): void {
    this.#held = [...this.#applier.owed.takeBack(), ...this.#reads.takeBack()];
  }

  /** Returns what has waited. It has to find its way anew. */
  endSplit(): readonly TakenBack[] {
    const held = this.#held ?? [];
    this.#held = undefined;
    return held;
  }

  close(error: QuipuError): void {
    this.#applier.owed.giveUp(Infinity, error, error);
    this.#reads.close(error);
  }

  // ReplicaHandler

  submit(caller: Caller, tag: number, request: HandlerRequest<Lsn>): void {
    if (this.#held !== undefined) return void this.#held.push({ caller, tag, request });
    switch (request.type) {
      case "read":
      case "readInOrder":
        return this.#reads.add(caller, tag, request);
      case "readAfter":
        return this.#reads.addAfter(caller, tag, request.position, request.operation);
      case "localReply":
        caller.localReply(tag);
        break;
      default:
        caller.fail(tag, this.#options.readOnly());
    }
    caller.flush();
  }

  /** The latest value is known elsewhere. */
  readableNow(): undefined {
    return undefined;
  }

  get deliveringLsn(): Lsn {
    return this.machine.appliedLsn;
  }

  readonly overloaded = false;

  stampNowMs(): number {
    return this.machine.logTimeMs;
  }
}
