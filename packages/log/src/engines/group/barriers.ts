/**
 * Linearizable tails (Raft §8, thesis §6.4): the leader returns an index that covers everything committed before the
 * request, and this member waits until it has delivered up to there. One request serves all callers that were waiting
 * when it was sent.
 */
import type { LogIndex, MemberId } from "@quipu/consensus";
import { lsn, QuipuError } from "@quipu/core";
import type { Barrier, BarrierReply } from "@quipu/protocol";
import type { Tail } from "../../loglet.ts";
import type { Delivery } from "./delivery.ts";
import { type GroupHost, randomId } from "./group-host.ts";
import { closedError, noLeaderError } from "./operation.ts";

interface Caller {
  readonly deadlineTicks: number;
  readonly resolve: (tail: Tail) => void;
  readonly reject: (error: QuipuError) => void;
}

/** One request to the leader, and the callers that wait for its answer. */
interface Round {
  readonly request: number;
  callers: Caller[];
  /** The tick in which the request was last sent; undefined if no leader is known. */
  askedTicks: number | undefined;
  /** The leader's answer. */
  index: LogIndex | undefined;
}

export class Barriers {
  readonly #host: GroupHost;
  readonly #delivery: Delivery;
  readonly #stream: number;
  /** Open rounds, in the order in which they began. */
  #rounds: Round[] = [];
  /** Callers that arrived after the last round began. */
  #next: Caller[] = [];
  #waiting = 0;
  #requests = 0;
  /** The number of barriers in progress for other members. */
  #forPeers = 0;

  constructor(host: GroupHost, delivery: Delivery) {
    this.#host = host;
    this.#delivery = delivery;
    this.#stream = randomId(host.random);
  }

  get isIdle(): boolean {
    return this.#waiting === 0 && this.#forPeers === 0;
  }

  tail(): Promise<Tail> {
    const { settings, nowTicks } = this.#host;
    if (this.#delivery.sealedAt !== undefined) return Promise.resolve(this.#tail());
    if (this.#waiting >= settings.tailsMax) {
      return Promise.reject(new QuipuError("OVERLOADED", `${this.#waiting} reads are waiting for the tail of the log`));
    }
    return new Promise((resolve, reject) => {
      this.#waiting++;
      this.#next.push({ deadlineTicks: nowTicks + settings.tailDeadlineTicks, resolve, reject });
      this.#host.run(() => this.#begin());
    });
  }

  /** Handles another member's request to this leader for a barrier. Must run inside a job. */
  onBarrier(from: MemberId, { group, request, stream }: Barrier): void {
    const reply = (index: LogIndex | undefined): void => {
      const { leader } = this.#host.leadership;
      if (index !== undefined) this.#host.awaits(from, index);
      this.#host.hub.send(from, { type: "barrierReply", group, request, stream, index, leader });
    };
    if (this.#host.leadership.role !== "leader") {
      reply(undefined);
      return;
    }
    if (this.#forPeers >= this.#host.settings.peerBarriersMax) return;
    this.#forPeers++;
    this.#host.ask(
      (id) => ({ type: "readBarrier", request: id }),
      (answer) => {
        this.#forPeers--;
        reply(answer.type === "barrierReady" ? answer.index : undefined);
      },
    );
  }

  onReply({ request, stream, index }: BarrierReply): void {
    if (stream === this.#stream) this.#answered(request, index);
  }

  /** Called when the leader changed or became unknown. Must run inside a job. */
  onLeadership(): void {
    for (const round of this.#rounds) if (round.index === undefined) this.#ask(round);
    this.#begin();
  }

  /** Called when more of the log was delivered. */
  onDelivered(): void {
    const { delivered, sealedAt } = this.#delivery;
    if (this.#waiting === 0) return;
    for (const round of this.#rounds) {
      const reached = round.index !== undefined && round.index <= delivered;
      if (reached || sealedAt !== undefined) this.#finish(round.callers);
    }
    if (sealedAt !== undefined) this.#finish(this.#next.splice(0));
    this.#dropFinished();
  }

  tick(): void {
    const { nowTicks, settings } = this.#host;
    for (const round of this.#rounds) {
      round.callers = this.#withoutLate(round.callers);
      const asked = round.askedTicks ?? Number.NEGATIVE_INFINITY;
      if (round.index === undefined && nowTicks - asked >= settings.barrierRetryTicks) this.#ask(round);
    }
    this.#next = this.#withoutLate(this.#next);
    this.#dropFinished();
    this.#begin();
  }

  close(): void {
    const error = closedError();
    for (const { callers } of this.#rounds.splice(0)) for (const caller of callers) caller.reject(error);
    for (const caller of this.#next.splice(0)) caller.reject(error);
    this.#waiting = 0;
  }

  #begin(): void {
    if (this.#next.length === 0 || this.#rounds.length >= this.#host.settings.barriersMax) return;
    const round: Round = { request: ++this.#requests, callers: this.#next, askedTicks: undefined, index: undefined };
    this.#next = [];
    this.#rounds.push(round);
    this.#ask(round);
  }

  #ask(round: Round): void {
    const { role, leader } = this.#host.leadership;
    const { request } = round;
    round.askedTicks = this.#host.nowTicks;
    if (role === "leader") {
      this.#host.ask(
        (id) => ({ type: "readBarrier", request: id }),
        (answer) => this.#answered(request, answer.type === "barrierReady" ? answer.index : undefined),
      );
    } else if (leader === undefined) {
      round.askedTicks = undefined;
    } else {
      this.#host.hub.send(leader, { type: "barrier", group: this.#host.group, request, stream: this.#stream });
    }
  }

  /** Any answer to this request is valid: all callers were waiting before it was first sent. */
  #answered(request: number, index: LogIndex | undefined): void {
    const round = this.#rounds.find((one) => one.request === request);
    if (round === undefined || round.index !== undefined || index === undefined) return;
    round.index = index;
    this.onDelivered();
    this.#host.run(() => this.#begin());
  }

  #finish(callers: Caller[]): void {
    this.#waiting -= callers.length;
    for (const caller of callers.splice(0)) caller.resolve(this.#tail());
  }

  #dropFinished(): void {
    this.#rounds = this.#rounds.filter(({ callers }) => callers.length > 0);
  }

  #withoutLate(callers: readonly Caller[]): Caller[] {
    const nowTicks = this.#host.isAbandoned ? Infinity : this.#host.nowTicks;
    const late = callers.filter(({ deadlineTicks }) => deadlineTicks <= nowTicks);
    if (late.length === 0) return [...callers];
    this.#waiting -= late.length;
    const what = "the tail of the log was not reached in time";
    const error =
      this.#host.leadership.leader === undefined
        ? noLeaderError(what)
        : new QuipuError("OVERLOADED", `${what}: this node is lagging or cannot reach the leader; retry later`);
    for (const caller of late) caller.reject(error);
    return callers.filter(({ deadlineTicks }) => deadlineTicks > nowTicks);
  }

  #tail(): Tail {
    return { tail: lsn(this.#delivery.tail), sealed: this.#delivery.sealedAt !== undefined };
  }
}
