/**
 * Takes a member's appends to whoever orders its log (docs/design/peers.md#forwarded-appends): to a leader, in an ordered
 * stream of calls, or to the member itself. Appends leave in call order, and change their route only when all on the old
 * route have an outcome. Like {@link RpcClient}, it has no timer and no connection.
 */
import type { MemberId } from "@quipu/consensus";
import { invariant, type Random } from "@quipu/core";
import type { RpcRequest, RpcResponse } from "@quipu/protocol";
import { RpcClient } from "./client.ts";
import type { OrderedStream } from "./mode.ts";

interface Forwarded<Content> {
  readonly content: Content;
}

/** `Leader` is the owner's description of a leader. Each append ends in one of the callbacks, unless it is taken out. */
export interface ForwarderOptions<Append, Content, Outcome, Leader> {
  readonly mode: OrderedStream<Content>;
  readonly random: Pick<Random, "uint32">;
  readonly nowMs: () => number;
  /** Returns where the oldest waiting append should go, or undefined if it has to wait. */
  readonly routeOf: (append: Append) => Leader | "here" | undefined;
  /** Returns the time that a leader has for its answer, from now on. */
  readonly timeoutMsOf: (append: Append) => number;
  readonly send: (leader: Leader, message: RpcRequest<Content>) => void;
  /** Offers the oldest waiting append to this member, which takes it with {@link Forwarder.shift}, or leaves it. */
  readonly offerHere: (append: Append) => void;
  /** Returns "declined" if the leader has certainly not written the append, and it should wait for a route again. */
  readonly onReply: (append: Append, outcome: Outcome, leader: Leader) => "declined" | void;
  /** Called if the outcome is unknown. `why` continues a sentence about the leader. */
  readonly onLost: (append: Append, why: string) => void;
  /** Called if `leader` takes no more appends. These wait for a route again. */
  readonly onRefused: (leader: Leader, appends: readonly Append[]) => void;
  /** Called after `leader` has left an append unanswered for too long. */
  readonly onTimeout?: (leader: Leader) => void;
}

export class Forwarder<
  Append extends Forwarded<Content>,
  Content,
  Outcome,
  Leader extends { readonly member: MemberId },
> {
  readonly #options: ForwarderOptions<Append, Content, Outcome, Leader>;
  /** The appends that have no route yet, in call order. */
  readonly #waiting: Append[] = [];
  /** The appends that the leader has not answered, or has handed back, in call order. All are older than `#waiting`. */
  readonly #given: Append[] = [];
  /** The number of those that it has handed back. */
  #handedBack = 0;
  #stream: { readonly leader: Leader; readonly client: RpcClient<Append, Content, Outcome> } | undefined;

  constructor(options: ForwarderOptions<Append, Content, Outcome, Leader>) {
    this.#options = options;
  }

  /** The number of appends that wait for a route or for a leader. */
  get size(): number {
    return this.#waiting.length + this.#given.length;
  }

  /** The oldest append that waits for a route. */
  get next(): Append | undefined {
    return this.#waiting[0];
  }

  /** The leader that was last given an append, until {@link leave}. */
  get leader(): Leader | undefined {
    return this.#stream?.leader;
  }

  push(append: Append): void {
    this.#waiting.push(append);
  }

  /** Takes {@link next} out. */
  shift(): Append | undefined {
    return this.#waiting.shift();
  }

  /** Takes out all appends that wait for a route. */
  takeWaiting(): readonly Append[] {
    return this.#waiting.splice(0);
  }

  /** Takes out the appends that the leader may have written. Those that it has handed back wait again. */
  takeUnanswered(): readonly Append[] {
    const unanswered = this.#stream?.client.abandon() ?? [];
    for (const append of unanswered) this.#forget(append);
    this.#takeBack();
    return unanswered;
  }

  /** Sends as many waiting appends as their route takes. Call it whenever a route may have changed. */
  pump(): void {
    const { routeOf, offerHere, timeoutMsOf } = this.#options;
    if (this.#handedBack > 0) {
      if (this.#handedBack < this.#given.length) return;
      this.#takeBack();
    }
    for (let append = this.next; append !== undefined; append = this.next) {
      const route = routeOf(append);
      if (route === undefined) return;
      if (route === "here") {
        if (this.#given.length === 0) offerHere(append);
        if (this.next === append) return;
        continue;
      }
      const client = this.#clientOf(route);
      if (client?.hasRoom !== true) return;
      this.#waiting.shift();
      this.#given.push(append);
      client.call(append, append.content, timeoutMsOf(append));
    }
  }

  /** Handles a message of the stream. The owner pumps afterwards. */
  receive(from: MemberId, message: RpcResponse<Outcome>): void {
    if (from === this.#stream?.leader.member) this.#stream.client.receive(message);
  }

  /** Expects no more answers from the leader: its unanswered appends are lost. The owner pumps afterwards. */
  leave(why: string): void {
    this.#stream?.client.end(why);
    this.#stream = undefined;
  }

  /** Repeats unanswered appends, or gives them up. Call it periodically while there are appends, and pump afterwards. */
  tick(): void {
    if (this.#stream === undefined) return;
    const { leader, client } = this.#stream;
    const before = this.#given.length;
    client.tick();
    if (this.#given.length < before) this.#options.onTimeout?.(leader);
  }

  /** Returns undefined while appends of an earlier stream have no outcome. */
  #clientOf(leader: Leader): RpcClient<Append, Content, Outcome> | undefined {
    if (leader.member === this.#stream?.leader.member && !this.#stream.client.hasEnded) return this.#stream.client;
    if (this.#given.length > 0) return undefined;
    const { mode, random, nowMs, send, onReply, onLost, onRefused } = this.#options;
    const client = new RpcClient<Append, Content, Outcome>({
      mode,
      random,
      nowMs,
      send: (message) => send(leader, message),
      onReply: (append, outcome) => {
        if (onReply(append, outcome, leader) === "declined") this.#handedBack += 1;
        else this.#forget(append);
      },
      onLost: (append, why) => {
        this.#forget(append);
        onLost(append, why);
      },
      onRefused: (appends) => {
        this.#handedBack += appends.length;
        onRefused(leader, appends);
      },
    });
    this.#stream = { leader, client };
    return client;
  }

  #forget(append: Append): void {
    const at = this.#given.indexOf(append);
    invariant(at >= 0, "an outcome for an append that no leader was given");
    this.#given.splice(at, 1);
  }

  /** Puts the appends that were handed back in front of the waiting ones. */
  #takeBack(): void {
    invariant(
      this.#handedBack === this.#given.length,
      `${this.#given.length - this.#handedBack} appends have no answer`,
    );
    this.#waiting.unshift(...this.#given.splice(0));
    this.#handedBack = 0;
  }
}
