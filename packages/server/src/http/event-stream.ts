/** The headers and the body stream that all routes with server-sent events share. */
import { Readable } from "node:stream";

export const eventHeaders = {
  "content-type": "text/event-stream; charset=utf-8",
  "cache-control": "no-store",
  // Otherwise proxies such as nginx would buffer the events.
  "x-accel-buffering": "no",
  // A stopping node must not wait for another request on this connection.
  connection: "close",
} as const;

/** Returns the body of an event stream. `close` is called when the client is gone, or the text has ended. */
export function eventStream(text: AsyncIterable<string>, close: () => void): Readable {
  const body = Readable.from(text, { objectMode: false, highWaterMark: 1 });
  return body.once("close", close);
}
