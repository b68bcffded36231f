/** The two modes of calls between nodes. A client and its server use the same one. */

export type RpcMode<Request> = IndependentCalls | OrderedStream<Request>;

/** The server executes each call at most once, when it arrives. */
export interface IndependentCalls {
  readonly type: "calls";
  /** The number of calls that the server remembers. It may ignore a call that so many others have overtaken. */
  readonly window: number;
  /** The client repeats an unanswered call after this time. If undefined, it does not, and the server keeps no replies. */
  readonly resendMs: number | undefined;
}

/** The server executes each call at most once, and only after all earlier ones. */
export interface OrderedStream<Request> {
  readonly type: "stream";
  /** The maximum number of calls from the oldest unanswered one on. The server remembers as many replies. */
  readonly window: number;
  /** The maximum size of the unanswered calls, and so of those that the server buffers behind a missing one. */
  readonly windowBytesMax: number;
  /** The client repeats an unanswered call after this time. */
  readonly resendMs: number;
  /** The maximum size of the calls that are repeated in one tick. The oldest one is repeated whatever its size. */
  readonly resendBytesMax: number;
  readonly bytesOf: (request: Request) => number;
}
