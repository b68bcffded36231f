/** Sends server-sent events, for all routes that have them. */
import { Readable } from "node:stream";
import { type Clock, QuipuError, withTimeout } from "@quipu/core";
import type { SendingTurns } from "@quipu/shard";
import type { FastifyReply } from "fastify";
import { z } from "zod";
import { problemOf } from "../clients/http-problem.ts";

const eventHeaders = {
  "content-type": "text/event-stream; charset=utf-8",
  "cache-control": "no-store",
  // Otherwise proxies such as nginx would buffer the events.
  "x-accel-buffering": "no",
  // A stopping node must not wait for another request on this connection.
  connection: "close",
} as const;

/** The characters of events that one step writes. */
const charactersPerStep = 8;

export interface EventSource {
  /** The user whose turns the stream takes. */
  readonly owner: string | undefined;
  /** The steps of `take`, besides those for its text. */
  readonly takeSteps: number;
  /** The text that is sent at once. */
  readonly first?: () => string;
  /** Returns the text of the next events, or undefined if there are none. A `QuipuError` ends the stream with an event. */
  readonly take: () => string | undefined;
  /** Returns the text that is sent after `heartbeatMs` without events. */
  readonly heartbeat: () => string;
  readonly heartbeatMs: number;
  /** Called when the client is gone, or the stream has ended. */
  readonly close: () => void;
}

/** Returns the schema of a stream. The document describes the body as a string, but the handler streams it. */
export function streamSchema(description: string): object {
  return { description, content: { "text/event-stream": { schema: z.string() as unknown as z.ZodType<Readable> } } };
}

export interface StreamServices {
  readonly clock: Pick<Clock, "setTimer">;
  readonly turns: SendingTurns;
}

/** Replies with the events of `source`. Returns the function to call when it has new ones. */
export function sendEvents(reply: FastifyReply, { clock, turns }: StreamServices, source: EventSource): () => void {
  const wake = new Wake(clock);
  const body = Readable.from(textsOf(source, wake, turns), { objectMode: false, highWaterMark: 1 }).once(
    "close",
    () => {
      source.close();
      wake.close();
    },
  );
  void reply.headers(eventHeaders).send(body);
  return () => wake.wake();
}

async function* textsOf(source: EventSource, wake: Wake, turns: SendingTurns): AsyncGenerator<string, void> {
  const { first, heartbeat, heartbeatMs } = source;
  if (first !== undefined) yield first();
  while (!wake.isClosed) {
    try {
      const text = await takeInTurn(source, wake, turns);
      if (text !== undefined) yield text;
      else if (!(await wake.next(heartbeatMs))) yield heartbeat();
    } catch (error) {
      if (!(error instanceof QuipuError)) throw error;
      return yield `event: end\ndata: ${JSON.stringify(problemOf(error))}\n\n`;
    }
  }
}

function takeInTurn(
  { take, takeSteps, owner }: EventSource,
  wake: Wake,
  turns: SendingTurns,
): Promise<string | undefined> {
  return new Promise((resolve, reject) => {
    const send = (): void => {
      try {
        wake.reset();
        const text = wake.isClosed ? undefined : take();
        turns.spend((text?.length ?? 0) / charactersPerStep);
        resolve(text);
      } catch (error) {
        reject(error as Error);
      }
    };
    turns.run(send, takeSteps, owner);
  });
}

/** Lets the sender of a stream wait, with a timeout, until there is something to send. */
class Wake {
  readonly #clock: Pick<Clock, "setTimer">;
  #resolve: (() => void) | undefined;
  #isWoken = false;
  isClosed = false;

  constructor(clock: Pick<Clock, "setTimer">) {
    this.#clock = clock;
  }

  /** Forgets earlier calls of `wake`, because the sender takes all that has come. */
  reset(): void {
    this.#isWoken = false;
  }

  wake(): void {
    this.#isWoken = true;
    this.#resolve?.();
  }

  /** Resolves to true when woken, and to false after the timeout. */
  async next(withinMs: number): Promise<boolean> {
    if (this.#isWoken || this.isClosed) return true;
    const woken = new Promise<true>((resolve) => (this.#resolve = () => resolve(true)));
    return (await withTimeout(this.#clock, withinMs, woken)) ?? false;
  }

  close(): void {
    this.isClosed = true;
    this.wake();
  }
}
