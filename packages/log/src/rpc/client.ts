/**
 * The calling side of calls between nodes (docs/design/peers.md#calls-between-nodes): it gets a ticket from one
 * server, numbers the calls, repeats them, and reports how each one has ended. It has no timer and no connection. Its
 * owner passes it ticks and messages, and replaces it when it has ended.
 */
import { invariant, type Random } from "@quipu/core";
import type { RpcRequest, RpcResponse } from "@quipu/protocol";
import type { RpcMode } from "./mode.ts";

/** `Call` is the owner's own record of a call. Each one comes back in exactly one of the three callbacks. */
export interface RpcClientOptions<Call, Request, Reply> {
  readonly mode: RpcMode<Request>;
  readonly random: Pick<Random, "uint32">;
  readonly nowMs: () => number;
  readonly send: (message: RpcRequest<Request>) => void;
  readonly onReply: (call: Call, reply: Reply) => void;
  /**
   * Called if the outcome is unknown: the server may have executed the call, or may still do so. `why` continues a
   * sentence about the server, such as "did not answer in time".
   */
  readonly onLost: (call: Call, why: string) => void;
  /** Called with the calls at the end of a stream that the server will never execute, in order. Streams need it. */
  readonly onRefused?: (calls: readonly Call[]) => void;
}

interface Pending<Call, Request> {
  readonly call: Call;
  readonly sequence: number;
  readonly body: Request;
  readonly bytes: number;
  readonly deadlineMs: number;
  sentMs: number;
}

export class RpcClient<Call, Request, Reply> {
  readonly #options: RpcClientOptions<Call, Request, Reply>;
  readonly #nonce: number;
  /** Undefined until the server has issued it. It never changes afterwards. */
  #ticket: number | undefined;
  #nextSequence = 1;
  /** The calls that have not ended, in order. */
  readonly #pending: Pending<Call, Request>[] = [];
  #pendingBytes = 0;
  #hasEnded = false;
  /** True if a missing call was repeated since the last tick. Once is enough, however many responses report it. */
  #hasFilledGap = false;

  constructor(options: RpcClientOptions<Call, Request, Reply>) {
    this.#options = options;
    this.#nonce = options.random.uint32() * 0x1_0000 + (options.random.uint32() % 0x1_0000);
  }

  /** The calls that have not ended, in order. */
  get calls(): readonly Call[] {
    return this.#pending.map(({ call }) => call);
  }

  /** True if the client takes no more calls. After a refusal, earlier calls may still wait for their replies. */
  get hasEnded(): boolean {
    return this.#hasEnded;
  }

  /** True if the client takes a call now. The owner limits the number of independent calls itself. */
  get hasRoom(): boolean {
    const { mode } = this.#options;
    if (this.#hasEnded || mode.type === "calls") return !this.#hasEnded;
    // The limit is on sequence numbers, not on the count: the server remembers only the replies to the last numbers.
    const oldest = this.#pending[0]?.sequence ?? this.#nextSequence;
    return this.#nextSequence - oldest < mode.window && this.#pendingBytes < mode.windowBytesMax;
  }

  /** Sends a call, as soon as there is a ticket. It is lost if it has no reply after `timeoutMs`. */
  call(call: Call, body: Request, timeoutMs: number): void {
    invariant(this.hasRoom, "a call on a client that is full or has ended");
    const { mode, nowMs } = this.#options;
    const sentMs = nowMs();
    const bytes = mode.type === "stream" ? mode.bytesOf(body) : 0;
    const pending = { call, sequence: this.#nextSequence++, body, bytes, deadlineMs: sentMs + timeoutMs, sentMs };
    this.#pending.push(pending);
    this.#pendingBytes += bytes;
    if (this.#ticket !== undefined) this.#transmit(this.#ticket, pending);
    else if (pending.sequence === 1) this.#open();
  }

  /** Asks for a ticket. A live server always responds at once, and the client keeps the first ticket that it gets. */
  #open(): void {
    this.#options.send({ kind: "open", nonce: this.#nonce });
  }

  /** Returns the call that waits for this reply, if there is one. */
  callOf({ ticket, sequence }: { readonly ticket: number; readonly sequence: number }): Call | undefined {
    return ticket === this.#ticket ? this.#pending.find((each) => each.sequence === sequence)?.call : undefined;
  }

  /** Handles a message from the server. It ignores duplicates, and messages for other clients. */
  receive(message: RpcResponse<Reply>): void {
    if (message.kind === "opened") {
      if (message.nonce !== this.#nonce || this.#ticket !== undefined) return;
      this.#ticket = message.ticket;
      for (const pending of this.#pending.slice()) this.#transmit(message.ticket, pending);
      return;
    }
    if (message.ticket !== this.#ticket) return;
    if (message.kind === "expired") return this.end("was restarted, or has forgotten the request");
    const at = this.#pending.findIndex(({ sequence }) => sequence === message.sequence);
    const pending = this.#pending[at];
    if (pending === undefined) return;
    switch (message.kind) {
      case "reply":
        this.#take(at, 1);
        return this.#options.onReply(pending.call, message.body);
      case "refused":
        this.#hasEnded = true;
        return this.#options.onRefused?.(this.#take(at));
      case "missing":
        if (this.#hasFilledGap) return;
        this.#hasFilledGap = true;
        return this.#transmit(message.ticket, pending);
    }
  }

  /** Gives up the calls whose time is over, and repeats the others. Call it periodically while there are calls. */
  tick(): void {
    this.#hasFilledGap = false;
    if (this.#pending.length === 0) return;
    const { mode, onLost } = this.#options;
    const nowMs = this.#options.nowMs();
    const firstLate = (): number => this.#pending.findIndex(({ deadlineMs }) => deadlineMs <= nowMs);
    for (let at = firstLate(); at >= 0; at = firstLate()) {
      // A stream cannot continue, because the server may wait for this call forever.
      if (mode.type === "stream") return this.end("did not respond in time");
      for (const call of this.#take(at, 1)) onLost(call, "did not respond in time");
    }
    if (this.#ticket !== undefined) this.#resend(this.#ticket, nowMs);
    else if (this.#pending.length > 0) this.#open();
  }

  /** Takes no more calls, and reports the unanswered ones as lost. */
  end(why: string): void {
    for (const call of this.abandon()) this.#options.onLost(call, why);
  }

  /** Takes no more calls, and returns the unanswered ones instead of reporting them. */
  abandon(): readonly Call[] {
    this.#hasEnded = true;
    return this.#take(0);
  }

  #resend(ticket: number, nowMs: number): void {
    const { mode } = this.#options;
    let bytes = 0;
    for (const pending of this.#pending.filter(({ sentMs }) => nowMs - sentMs >= (mode.resendMs ?? Infinity))) {
      bytes += pending.bytes;
      if (mode.type === "stream" && bytes > mode.resendBytesMax && pending !== this.#pending[0]) return;
      this.#transmit(ticket, pending);
    }
  }

  #transmit(ticket: number, pending: Pending<Call, Request>): void {
    pending.sentMs = this.#options.nowMs();
    this.#options.send({ kind: "call", ticket, sequence: pending.sequence, body: pending.body });
  }

  #take(at: number, count: number = this.#pending.length): readonly Call[] {
    const taken = this.#pending.splice(at, count);
    for (const { bytes } of taken) this.#pendingBytes -= bytes;
    return taken.map(({ call }) => call);
  }
}
