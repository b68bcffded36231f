/**
 * The request handler of a shard that a split has just created on this node, or that is ahead of the node's map. It
 * buffers requests in order, and refuses those that wait beyond the request deadline.
 */
import { type Clock, lsn, type Lsn, QuipuError } from "@quipu/core";
import {
  type Caller,
  commandOf,
  defaultReplicaLimits,
  emptyTotals,
  type HandlerRequest,
  ParkedCommands,
  refuseAll,
  type ShardHandler,
  type ShardSummary,
  type ReturnedRequest,
} from "@quipu/shard";
import { featureLevelMin } from "@quipu/state";
import { type Command, isRead, type Operation } from "@quipu/state";

interface HeldRequest {
  readonly caller: Caller;
  readonly tag: number;
  readonly take: () => ReturnedRequest["request"];
  readonly sinceMs: number;
}

const { requestDeadlineMs } = defaultReplicaLimits;

export class BufferingHandler implements ShardHandler {
  readonly machine = undefined;
  readonly summary: ShardSummary;
  readonly #clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly #stampNowMs: () => number;
  readonly #parked = new ParkedCommands();
  readonly #held: HeldRequest[] = [];
  #target: ShardHandler | undefined;
  #closedBecause: QuipuError | undefined;
  #cancelWatch: (() => void) | undefined;

  /** `stampNowMs` returns the current timestamp of the first shard. */
  constructor(clock: Pick<Clock, "setTimer" | "monotonicMs">, stampNowMs: () => number) {
    this.#clock = clock;
    this.#stampNowMs = stampNowMs;
    const { statistics, databases, position: appliedLsn } = emptyTotals;
    this.summary = {
      statistics,
      databases,
      appliedLsn,
      logTimeMs: stampNowMs(),
      presentMs: stampNowMs(),
      featureLevel: featureLevelMin,
    };
  }

  submit(caller: Caller, tag: number, request: HandlerRequest<Lsn>): void {
    if (this.#target !== undefined) this.#target.submit(caller, tag, request);
    else if (!this.overloaded) {
      this.#held.push({ caller, tag, take: this.#copyOf(request), sinceMs: this.#clock.monotonicMs() });
      this.#watchDeadlines();
    } else {
      caller.fail(tag, new QuipuError("OVERLOADED", "the shard is being split or merged; nothing was changed, retry"));
      caller.flush();
    }
  }

  #copyOf(request: HandlerRequest<Lsn>): () => HandlerRequest<Lsn> {
    if (request.type === "localReply") return () => request;
    const take = this.#parked.keep(commandOf(request) as Command);
    if (request.type === "write" || request.type === "add" || request.type === "onceAdd") {
      return () => ({ type: "write", command: take() });
    }
    return () => {
      const operation = take() as Operation;
      return isRead(operation) ? { ...request, operation } : { type: "write", command: operation };
    };
  }

  /** Passes all buffered requests, and all later ones, to `target`, which has begun to serve. */
  release(target: ShardHandler): void {
    this.#target = target;
    this.#cancelWatch?.();
    for (const { caller, tag, take } of this.#held.splice(0)) {
      const request = take();
      if (request.type === "refused") refuseAll([{ caller, tag, request }]);
      else target.submit(caller, tag, request);
    }
  }

  /** Buffers requests that were in flight to the shard. */
  keep(returned: readonly ReturnedRequest[]): void {
    const sinceMs = this.#clock.monotonicMs();
    for (const { caller, tag, request } of returned) this.#held.push({ caller, tag, take: () => request, sinceMs });
    this.#watchDeadlines();
  }

  /**
   * Removes and returns the buffered requests. Used when the slots of the shard change, since some may then belong to
   * another shard.
   */
  returnAll(): readonly ReturnedRequest[] {
    return this.#held.splice(0).map(({ caller, tag, take }) => ({ caller, tag, request: take() }));
  }

  /** Fails all buffered requests and all later ones with `error`, because the node is stopping. */
  close(error: QuipuError): void {
    this.#closedBecause = error;
    this.#cancelWatch?.();
    this.#refuse(this.#held.length, error);
  }

  /** Fails the oldest `count` requests. */
  #refuse(count: number, error: QuipuError): void {
    for (const { caller, tag, take } of this.#held.splice(0, count)) {
      if (take().type === "localReply") caller.localReply(tag);
      else caller.fail(tag, error);
      caller.flush();
    }
  }

  /** Checks the deadlines periodically instead of with a timer for each request, as a replica does. */
  #watchDeadlines(): void {
    if (this.#closedBecause !== undefined) return this.#refuse(this.#held.length, this.#closedBecause);
    this.#cancelWatch ??= this.#clock.setTimer(requestDeadlineMs / 4, () => {
      this.#cancelWatch = undefined;
      const lateMs = this.#clock.monotonicMs() - requestDeadlineMs;
      const inTime = this.#held.findIndex(({ sinceMs }) => sinceMs > lateMs);
      const text = `the shard's split or merge did not complete within ${requestDeadlineMs} ms`;
      const error = new QuipuError("OVERLOADED", `${text}; nothing was changed, retry`);
      this.#refuse(inTime < 0 ? this.#held.length : inTime, error);
      if (this.#held.length > 0) this.#watchDeadlines();
    });
  }

  readableNow(): undefined {
    return undefined;
  }

  get deliveringLsn(): Lsn {
    return this.#target?.deliveringLsn ?? lsn(0);
  }

  get overloaded(): boolean {
    return this.#parked.areTooMany;
  }

  stampNowMs(): number {
    return this.#target?.stampNowMs() ?? this.#stampNowMs();
  }
}
