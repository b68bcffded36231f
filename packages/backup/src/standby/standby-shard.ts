/**
 * A standby's copy of one shard of the primary cluster. It is also the shard's request handler, and answers only reads.
 */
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

/** The deadline of a read. It is longer than an election in the primary cluster. */
const readDeadlineMs = 5_000;

/** The number of entries left over from a split that are swept with each chunk: about a millisecond of work. */
const backlogPerChunk = 10_000;

export interface FollowedShardOptions {
  readonly shard: number;
  readonly machine: CounterMachine;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
  /** Applies everything that was acknowledged before the call. Rejects if the primary cluster cannot be reached. */
  readonly catchUp: () => Promise<void>;
  readonly readOnly: () => QuipuError;
}

export class StandbyShard implements ReplicaHandler {
  readonly shard: number;
  readonly machine: CounterMachine;
  readonly #options: FollowedShardOptions;
  readonly #applier: Applier;
  readonly #reads: ReadQueue;
  /** The requests that wait while the state is being split. Undefined at other times. */
  #held: TakenBack[] | undefined;
  /** The log time of the last record that had commands. */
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

  /** Applies the chunk's new records, and stops after a split. Throws LOG_CORRUPT or VERSION_TOO_OLD. */
  apply(chunk: Uint8Array): void {
    const { machine } = this;
    for (const [position, record] of recordsOf(chunk)) {
      if (position <= machine.appliedLsn) continue;
      const { commandCount } = understoodHeader(position, record, machine);
      machine.apply(position, record);
      if (commandCount > 0) this.changedMs = machine.logTimeMs;
      if (machine.stateSplit !== undefined) break;
    }
    if (!machine.isSplitting) this.#applier.owed.releaseReads();
    this.#reads.advance(machine.appliedLsn + 1);
    // A standby writes no checkpoints. This costs no extra memory: each entry is marked as changed only once, and a
    // removed entry is dropped immediately.
    if (machine.hasBacklog) machine.workOffBacklog(backlogPerChunk);
  }

  /** Makes requests wait while the shard's state is being split. */
  beginSplit(): void {
    this.#held = [...this.#applier.owed.takeBack(), ...this.#reads.takeBack()];
  }

  /** Ends the split and returns the requests that waited. The caller must route them again. */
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

  /** Always undefined: only the primary cluster knows the latest value. */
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
