/**
 * Runs `quipu top`: reads the same event stream as a node's web page, and redraws the screen when the data or the
 * user's selection changes.
 */
import { QuipuError } from "@quipu/core";
import { type Overview, readEvent } from "@quipu/page";
import { Screen } from "@quipu/platform/terminal/screen";
import { type ClientEnvironment, openStream, requestDocument } from "quipudb-client/admin";
import { counterRows, type TopAmounts, topText, type TopView } from "./top-text.ts";

/** The timeout of the stream. The server sends something every five seconds. */
const silenceMsMax = 15_000;
const readEveryMs = 1_000;

export async function runTop(endpoint: string, environment: ClientEnvironment): Promise<void> {
  const stream = await openStream(endpoint, "/v1/overview", environment, silenceMsMax);
  const screen = new Screen(process.stdout);
  const found: Partial<Overview> = {};
  let view: TopView = { sort: "left", chosen: 0, opened: undefined };
  const text = (overview: Overview): string => {
    const size = screen.isLive
      ? { columns: screen.columns - 1, linesMax: screen.linesMax }
      : { columns: Number.POSITIVE_INFINITY, linesMax: Number.POSITIVE_INFINITY };
    return topText(overview, view, { ...size, endpoint, nowMs: Date.now(), amounts: counter.amounts });
  };
  const draw = (): void => {
    if (isWhole(found)) screen.show(text(found));
  };
  const counter = new OpenedCounter((path) => requestDocument(endpoint, "GET", path, environment), draw);
  const release = takeKeys((key) => {
    if (isWhole(found)) view = afterKey(view, key, found);
    counter.read(view.opened);
    draw();
  });
  try {
    for await (const [name, content] of sectionsOf(stream)) {
      if (name === "end") throw new QuipuError("CONNECTION_LOST", (content as { readonly detail: string }).detail);
      Object.assign(found, { [name]: content });
      if (!screen.isLive && isWhole(found)) return void process.stdout.write(`${text(found)}\n`);
      draw();
    }
    throw new QuipuError("CONNECTION_LOST", "the server has closed the connection; run quipu status");
  } finally {
    counter.read(undefined);
    release();
  }
}

/** Polls the opened counter once a second, because the overview includes only some counters. */
export class OpenedCounter {
  readonly #ask: (path: string) => Promise<unknown>;
  readonly #onNews: () => void;
  #opened: TopView["opened"];
  #timer: NodeJS.Timeout | undefined;
  amounts: TopAmounts | Error | undefined;

  constructor(ask: (path: string) => Promise<unknown>, onNews: () => void) {
    this.#ask = ask;
    this.#onNews = onNews;
  }

  /** Switches to polling `opened`, or stops if it is undefined. */
  read(opened: TopView["opened"]): void {
    if (opened === this.#opened) return;
    clearTimeout(this.#timer);
    this.#opened = opened;
    this.amounts = undefined;
    if (opened !== undefined) void this.#readOn(opened);
  }

  async #readOn(opened: NonNullable<TopView["opened"]>): Promise<void> {
    const path = `/v1/counters/${encodeURIComponent(opened.key)}/available?database=${opened.database}`;
    const amounts = await this.#ask(path).catch((error: unknown) => error as Error);
    if (opened !== this.#opened) return;
    this.amounts = amounts as TopAmounts | Error;
    this.#timer = setTimeout(() => void this.#readOn(opened), readEveryMs);
    this.#onNews();
  }
}

const isWhole = (found: Partial<Overview>): found is Overview =>
  found.health !== undefined &&
  found.cluster !== undefined &&
  found.counters !== undefined &&
  found.holds !== undefined &&
  found.transactions !== undefined;

async function* sectionsOf(stream: AsyncIterable<Uint8Array>): AsyncGenerator<readonly [string, unknown], void> {
  const decoder = new TextDecoder();
  let text = "";
  for await (const piece of stream) {
    const parts = (text + decoder.decode(piece, { stream: true })).split("\n\n");
    text = parts.pop() ?? "";
    for (const part of parts) {
      const event = readEvent(part);
      if (event !== undefined) yield event;
    }
  }
}

/** The keys of the user interface, as terminals send them. */
const keys = {
  up: "\u001b[A",
  down: "\u001b[B",
  escape: "\u001b",
  enter: "\r",
  end: "q",
  interrupt: "\u0003",
} as const;

/** Reads key presses in raw mode. Returns a function that restores the terminal. */
function takeKeys(onKey: (key: string) => void): () => void {
  const { stdin } = process;
  if (!stdin.isTTY || !process.stdout.isTTY) return () => undefined;
  const release = (): void => {
    stdin.setRawMode(false);
    stdin.pause();
  };
  stdin.setRawMode(true);
  stdin.setEncoding("utf8").on("data", (key: unknown) => {
    if (key !== keys.end && key !== keys.interrupt) return onKey(String(key));
    release();
    process.exit(0);
  });
  return release;
}

export function afterKey(view: TopView, key: string, { counters }: Pick<Overview, "counters">): TopView {
  const rows = counterRows(counters, view.sort);
  switch (key) {
    case "s":
      return { ...view, sort: view.sort === "left" ? "changes" : "left", chosen: 0 };
    case keys.up:
      return { ...view, chosen: Math.max(0, view.chosen - 1) };
    case keys.down:
      return { ...view, chosen: Math.min(rows.length - 1, view.chosen + 1) };
    case keys.enter:
      return { ...view, opened: rows[view.chosen] };
    case keys.escape:
      return { ...view, opened: undefined };
    default:
      return view;
  }
}
