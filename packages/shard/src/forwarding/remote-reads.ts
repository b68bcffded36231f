/**
 * Forwards the reads of a remote shard that do not go through the log. Linearizable reads are sent in groups, and reads
 * after a position one by one. A read may be repeated at another forwarding service. The linearizable reads of a caller
 * are answered in the order in which they came.
 *
 * A read that has to wait for a prepared transaction would delay its whole group. So the service refuses it, and it is
 * sent again with only the later reads of its own caller.
 */
import { ByteReader, ByteWriter, type Clock, type Lsn, lsn, QuipuError, sleep } from "@quipu/core";
import { type OutcomeValue, readCommand, type ReadOperation, writeOperation } from "@quipu/state";
import type { RemoteShardLimits } from "../replica/forwarding-limits.ts";
import type { TakenBack } from "../replica/taken-back.ts";
import type { Caller } from "../requests/caller.ts";
import type { ServiceLink } from "./service-link.ts";

interface WaitingRead {
  readonly caller: Caller;
  readonly tag: number;
  /** A copy of the operation, because the caller reuses its buffer. */
  readonly operation: ReadOperation;
  /** The size of its encoding. */
  readonly bytes: number;
}

interface Group {
  readonly after: Lsn | undefined;
  /** True if the service may let the reads wait for prepared transactions. */
  readonly waits: boolean;
  /** The epoch under which the reads were sent. */
  readonly epoch: number;
  readonly reads: readonly WaitingRead[];
  readonly untilMs: number;
  /**
   * The outcomes, once known. "returned" if the shard was split in the meantime, so that the reads must be routed
   * again.
   */
  outcomes: readonly (OutcomeValue | QuipuError)[] | "returned" | undefined;
  position: Lsn;
}

/** The reply timeout for reads that may wait. Longer than a service waits for a position or a transaction. */
const waitingReplyMsMax = 6_000;
/** Pause before a read is repeated. */
const repeatMs = 20;

export interface RemoteReadsOptions {
  readonly link: ServiceLink;
  readonly clock: Clock;
  readonly epoch: () => number;
  readonly onSentBack: (epoch: number, takenBack: readonly TakenBack[]) => void;
  readonly limits: RemoteShardLimits;
  readonly deadlineMs: number;
  readonly late: (text: string) => QuipuError;
  /** Called before outcomes are delivered, with the position of the last record that they reflect. */
  readonly onPosition: (position: Lsn) => void;
}

export class RemoteReads {
  readonly #options: RemoteReadsOptions;
  readonly #writer = new ByteWriter(256);
  readonly #reader = new ByteReader();
  #waiting: WaitingRead[] = [];
  /** Linearizable reads that were sent, in order. */
  readonly #sent: Group[] = [];
  /** By caller whose reads wait for a transaction at the service: its reads that are still to be sent, in order. */
  readonly #behind = new Map<Caller, WaitingRead[]>();
  #isSendScheduled = false;
  #count = 0;
  #answered = 0;
  #closedBecause: QuipuError | undefined;

  constructor(options: RemoteReadsOptions) {
    this.#options = options;
  }

  /** The number of reads answered since the start. */
  get answered(): number {
    return this.#answered;
  }

  /** Queues a read. It is linearizable if `after` is undefined. */
  add(caller: Caller, tag: number, operation: ReadOperation, after: Lsn | undefined): void {
    const { readsMax } = this.#options.limits;
    if (this.#count >= readsMax || this.#closedBecause !== undefined) {
      caller.fail(tag, this.#closedBecause ?? new QuipuError("OVERLOADED", `${readsMax} reads are waiting already`));
      caller.flush();
      return;
    }
    this.#count += 1;
    const read = { caller, tag, operation: this.#copy(operation), bytes: this.#writer.length };
    if (after !== undefined) {
      void this.#ask(this.#groupOf([read], after)).then((group) => this.#answer(group));
      return;
    }
    this.#waiting.push(read);
    if (this.#isSendScheduled) return;
    this.#isSendScheduled = true;
    this.#options.clock.endOfTurn(() => {
      this.#isSendScheduled = false;
      this.#send();
    });
  }

  close(error: QuipuError): void {
    this.#closedBecause = error;
    const reads = this.#waiting.splice(0);
    this.#answer({ ...this.#groupOf(reads, undefined), outcomes: reads.map(() => error) });
  }

  #copy(operation: ReadOperation): ReadOperation {
    this.#writer.reset();
    writeOperation(this.#writer, operation);
    this.#reader.reset(this.#writer.copy());
    return readCommand(this.#reader) as ReadOperation;
  }

  #groupOf(reads: readonly WaitingRead[], after: Lsn | undefined, waits: boolean = false): Group {
    const { clock, deadlineMs, epoch } = this.#options;
    return {
      after,
      waits,
      reads,
      epoch: epoch(),
      untilMs: clock.monotonicMs() + deadlineMs,
      outcomes: undefined,
      position: lsn(0),
    };
  }

  #send(): void {
    const { readsOfRequestMax, readRequestsMax } = this.#options.limits;
    while (this.#waiting.length > 0 && this.#sent.length < readRequestsMax) {
      const group = this.#groupOf(takeGroup(this.#waiting, readsOfRequestMax), undefined);
      this.#sent.push(group);
      void this.#ask(group).then(() => this.#answerInOrder());
    }
  }

  /** Sets the outcomes, after as many attempts as the deadline allows. Never rejects. */
  async #ask(group: Group): Promise<Group> {
    const { link, clock, late } = this.#options;
    const operations = group.reads.map(({ operation }) => operation);
    const replyMsMax = group.after === undefined && !group.waits ? undefined : waitingReplyMsMax;
    while (group.outcomes === undefined) {
      try {
        const { after, epoch, waits } = group;
        const { answer, report } = await link.ask({ type: "reads", after, epoch, waits, operations }, replyMsMax);
        if (answer.type === "split") group.outcomes = "returned";
        if (answer.type !== "reads" || answer.outcomes.length !== operations.length) continue;
        group.position = report.position;
        group.outcomes = answer.outcomes;
      } catch (error) {
        const isOver = clock.monotonicMs() >= group.untilMs || this.#closedBecause !== undefined;
        // The error is always definite, because a read changes nothing.
        const definite = error instanceof QuipuError && error.outcome === "definite" ? error : undefined;
        const why = this.#closedBecause ?? definite ?? late("no node with a replica has answered the read");
        if (isOver || definite !== undefined) group.outcomes = operations.map(() => why);
        else await sleep(clock, repeatMs);
      }
    }
    return group;
  }

  #answerInOrder(): void {
    while (this.#sent[0]?.outcomes !== undefined) this.#answer(this.#withoutReserved(this.#sent.shift() as Group));
    this.#send();
  }

  /** Returns the group without the reads that have to be sent again. */
  #withoutReserved(group: Group): Group {
    const { reads, outcomes } = group;
    if (typeof outcomes !== "object" || (this.#behind.size === 0 && !outcomes.some(isReserved))) return group;
    const newcomers: Caller[] = [];
    const isAnswered = reads.map((read, at) => {
      if (isReserved(outcomes[at]) && !this.#behind.has(read.caller)) {
        this.#behind.set(read.caller, []);
        newcomers.push(read.caller);
      }
      return this.#behind.get(read.caller)?.push(read) === undefined;
    });
    for (const caller of newcomers) void this.#askAlone(caller, group.epoch);
    const answered = (_: unknown, at: number): boolean => isAnswered[at] === true;
    return { ...group, reads: reads.filter(answered), outcomes: outcomes.filter(answered) };
  }

  /**
   * Sends the delayed reads of one caller, and lets them wait. `epoch` is the one under which the first of them were
   * routed to this shard.
   */
  async #askAlone(caller: Caller, epoch: number): Promise<void> {
    const reads = this.#behind.get(caller) ?? [];
    while (reads.length > 0) {
      const group = this.#groupOf(takeGroup(reads, this.#options.limits.readsOfRequestMax), undefined, true);
      this.#answer(await this.#ask({ ...group, epoch }));
    }
    this.#behind.delete(caller);
  }

  #answer({ reads, outcomes = [], position, after, epoch }: Group): void {
    this.#count -= reads.length;
    if (outcomes === "returned") {
      const request =
        after === undefined ? ({ type: "read" } as const) : { type: "readAfter" as const, position: after };
      const takenBack = reads.map(({ caller, tag, operation }) => ({
        caller,
        tag,
        request: { ...request, operation },
      }));
      return this.#options.onSentBack(epoch, takenBack);
    }
    this.#options.onPosition(position);
    this.#answered += reads.length;
    for (const [at, { caller, tag }] of reads.entries()) {
      const outcome = outcomes[at] as OutcomeValue | QuipuError;
      if (outcome instanceof QuipuError) caller.fail(tag, outcome);
      else caller.deliver(tag, outcome);
      if (reads[at + 1]?.caller !== caller) caller.flush();
    }
  }
}

/** The size of the reads in one request, far below that of a message. A longer read travels alone. */
const groupBytesMax = 1024 * 1024;

/** Removes and returns the first reads, as many as fit into one request, but at least one. */
function takeGroup(reads: WaitingRead[], countMax: number): readonly WaitingRead[] {
  let bytes = 0;
  const beyond = reads.findIndex((read, at) => at === countMax || ((bytes += read.bytes) > groupBytesMax && at > 0));
  return reads.splice(0, beyond < 0 ? reads.length : beyond);
}

function isReserved(outcome: OutcomeValue | QuipuError | undefined): boolean {
  return outcome instanceof QuipuError && outcome.code === "CONFLICT";
}
