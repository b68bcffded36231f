/**
 * Reads server-sent events. The browser's own EventSource cannot send a token. While the tab is hidden nothing is read,
 * because a browser has few connections to one server, and a hidden page needs none.
 */
import { readEvent } from "./event-text.ts";
import { type Problem, request, RequestFailed } from "./server.ts";

export interface StreamListener {
  readonly onEvent: (name: string, data: unknown) => void;
  /** Called with an error when the stream fails or is silent, and with undefined when data arrives. */
  readonly onProblem: (problem: Error | undefined) => void;
}

const retryMs = 1_000;
/** The node sends something every second. After this silence, the page must not claim to know its state. */
const staleMs = 3_000;
/** The timeout of the stream, because a dead machine does not close its connections. */
const silenceMsMax = 12_000;

/** Reads the events of `path`, and reconnects after failures. Returns a function that stops it. */
export function watch(path: string, listener: StreamListener): () => void {
  let controller: AbortController | undefined;
  let timer: number | undefined;
  const stop = (): void => {
    controller?.abort();
    controller = undefined;
    window.clearTimeout(timer);
  };
  const start = (): void => {
    stop();
    const own = new AbortController();
    controller = own;
    void read(path, listener, own).catch((error: unknown) => {
      if (controller !== own) return;
      listener.onProblem(error as Error);
      const isRefused = error instanceof RequestFailed && /^(UNAUTHENTICATED|NOT_PERMITTED)$/.test(error.code);
      if (!isRefused) timer = window.setTimeout(start, retryMs);
    });
  };
  const onVisible = (): void => (document.hidden ? stop() : start());
  document.addEventListener("visibilitychange", onVisible);
  if (!document.hidden) start();
  return () => {
    document.removeEventListener("visibilitychange", onVisible);
    stop();
  };
}

async function read(path: string, { onEvent, onProblem }: StreamListener, controller: AbortController): Promise<never> {
  let stale: number | undefined;
  let silence: number | undefined;
  const heard = (): void => {
    window.clearTimeout(stale);
    window.clearTimeout(silence);
    stale = window.setTimeout(() => onProblem(new Error("no data from the node")), staleMs);
    silence = window.setTimeout(() => controller.abort(new Error("no data from the node")), silenceMsMax);
  };
  try {
    heard();
    const { body } = await request("GET", path, undefined, controller.signal);
    if (body === null) throw new Error("the response is empty");
    const reader = body.pipeThrough(new TextDecoderStream()).getReader();
    let text = "";
    for (;;) {
      const { done, value } = await reader.read();
      if (done) throw new Error("the connection closed");
      heard();
      onProblem(undefined);
      const parts = (text + value).split("\n\n");
      text = parts.pop() ?? "";
      for (const part of parts) deliver(part, onEvent);
    }
  } finally {
    window.clearTimeout(stale);
    window.clearTimeout(silence);
  }
}

function deliver(part: string, onEvent: StreamListener["onEvent"]): void {
  const event = readEvent(part);
  if (event === undefined) return;
  const [name, content] = event;
  if (name === "end") throw new RequestFailed(content as Problem);
  onEvent(name, content);
}
