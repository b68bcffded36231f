/**
 * Runs `quipu top`: reads the same event stream as a node's web page, and redraws the screen when the data or the
 * user's selection changes.
 */
import { QuipuError } from "@quipu/core";
import {
  type ClusterSection,
  type CountersSection,
  type OpenHold,
  type Overview,
  ownShards,
  readEvent,
  withEndpoint,
} from "@quipu/page";
import { type Block, fitBlocks, Screen, wrapLine } from "@quipu/platform/terminal/screen";
import { formatCount, formatPairs, formatTable } from "@quipu/platform/terminal/table";
import { type ClientEnvironment, openStream, requestDocument } from "quipudb/admin/endpoint";

/** The timeout of the stream. The server sends something every second. */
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
    throw new QuipuError("CONNECTION_LOST", "the server closed the connection; run quipu status");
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

// Renders the screen of `quipu top` as text.

export interface TopView {
  readonly sort: "left" | "changes";
  /** The index of the selected counter. */
  readonly chosen: number;
  /** The counter whose details are shown. Undefined if the list is shown. */
  readonly opened: Pick<CounterRow, "database" | "key"> | undefined;
}

export interface CounterRow {
  readonly database: number;
  readonly key: string;
  readonly value: string | null;
  readonly left: string;
  readonly changes: string;
}

/** The amounts of the opened counter, from `GET /v1/counters/{key}/available`. */
interface TopAmounts {
  readonly counter: { readonly value: string };
  readonly available: string | null;
  readonly held: string;
  readonly room: string | null;
  /** The number of open holds on the counter. */
  readonly holds: number;
}

export interface TopScreen {
  readonly columns: number;
  readonly linesMax: number;
  /** The address of the node. */
  readonly endpoint: string;
  readonly nowMs: number;
  /** The amounts of the opened counter, or the error of reading them. Undefined while they are being read. */
  readonly amounts: TopAmounts | Error | undefined;
}

/** A smaller terminal has no room for the last line, which names the keys. */
const barLinesMin = 16;
const holdsShown = 8;
const countersShown = 12;
/** The lines that a table needs besides its rows: an empty line, the column names, and the rule below them. */
const headingLines = 3;

/** Returns the rows of the counter table, in the order that the user has chosen. */
function counterRows({ scarce, empty, busiest }: CountersSection, sort: TopView["sort"]): readonly CounterRow[] {
  const nameOf = (row: { readonly database: number; readonly key: string }): string => `${row.database}:${row.key}`;
  const left = new Map([...empty, ...(scarce ?? [])].map((row) => [nameOf(row), row.left]));
  const shares = new Map(busiest.map((row) => [nameOf(row), `${(row.share * 100).toFixed(1)}%`]));
  const listed =
    sort === "left"
      ? [...empty.slice(0, countersShown / 3), ...(scarce ?? [])]
      : busiest.filter(({ isCustomer }) => !isCustomer);
  return listed.slice(0, countersShown).map(({ database, key, value }) => {
    const name = nameOf({ database, key });
    return { database, key, value, left: countText(left.get(name)), changes: shares.get(name) ?? "" };
  });
}

const countText = (text: string | null | undefined): string =>
  text === null || text === undefined ? "" : formatCount(BigInt(text));

export function topText(overview: Overview, view: TopView, screen: TopScreen): string {
  const head = headText(overview, screen);
  const hints = view.opened === undefined ? "up/down select, Enter open, s sort" : "Esc back";
  const hasBar = Number.isFinite(screen.linesMax) && screen.linesMax >= barLinesMin;
  const bar = hasBar ? [`quipu top | q quit, ${hints} | ${screen.endpoint}`.slice(0, screen.columns)] : [];
  const left = screen.linesMax - [head, ...bar].join("\n\n").split("\n").length;
  const { counters, holds, cluster } = overview;
  const blocks =
    view.opened === undefined
      ? [counterBlock(counters, view), openHoldsBlock(holds, screen.nowMs), nodeBlock(cluster)]
      : openedBlocks(overview, view.opened, screen);
  return [head, ...fitBlocks(blocks, left), ...bar].join("\n\n");
}

/**
 * Describes the health and the commands that repair any problem. The commands take at most half of the screen, to leave
 * room for the rest.
 */
function headText({ health, transactions, cluster }: Overview, { columns, linesMax, endpoint }: TopScreen): string {
  const sentence = wrapLine(health.sentence, columns);
  const own = ownShards(cluster);
  const advice = [
    ...health.remedies.map(({ when, command, asksNode }) => {
      return `  ${when}: ${asksNode ? withEndpoint(command, endpoint) : command}`;
    }),
    ...transactions.map(({ id }) => `Transaction ${id} is stuck: ${withEndpoint("quipu transactions", endpoint)}`),
    ...(own === cluster.shards.length
      ? []
      : [`Counters and holds are those of ${own} of ${cluster.shards.length} shards.`]),
  ].flatMap((line) => wrapLine(line, columns).split("\n"));
  return [sentence, ...advice.slice(0, Math.ceil(linesMax / 2))].join("\n");
}

const textBlock = (text: string): Block => ({ rows: 1, otherLines: 1, text: () => text });

function counterBlock(counters: CountersSection, { sort, chosen }: TopView): Block {
  if (counters.scarce === null && sort === "left") return textBlock("scanning counters");
  const all = counterRows(counters, sort);
  if (all.length === 0) return textBlock("no counters to show");
  const columns = [" ", "counter", { right: "value" }, { right: "available" }, { right: "changes" }];
  const text = (count: number): string => {
    // Scroll so that the selected counter is always visible.
    const first = Math.max(0, Math.min(chosen, all.length - 1) - count + 1);
    const rows = all.slice(first, first + count).map(({ key, value, left, changes }, index) => {
      return [first + index === chosen ? ">" : "", key, countText(value), left, changes];
    });
    return formatTable(columns, rows);
  };
  return { rows: all.length, otherLines: headingLines, text };
}

function openedBlocks(overview: Overview, opened: NonNullable<TopView["opened"]>, screen: TopScreen): readonly Block[] {
  const { amounts, nowMs } = screen;
  if (amounts === undefined || amounts instanceof Error) {
    return [textBlock(formatPairs([["counter", opened.key]])), textBlock(amounts?.message ?? "loading …")];
  }
  const { counter, available, held, room, holds } = amounts;
  const figures = [
    ["counter", opened.key],
    ["value", countText(counter.value)],
    ["available", available === null ? "unlimited" : countText(available)],
    ["held", countText(held)],
    ...(room === null ? [] : [["headroom", countText(room)] as const]),
  ] as const;
  const its = overview.holds.oldest.filter((hold) => {
    return hold.database === opened.database && hold.amounts.some(({ key }) => key === opened.key);
  });
  const block = { rows: 1, otherLines: figures.length, text: () => formatPairs(figures) };
  return [block, holdBlock(its, holds, nowMs)];
}

function openHoldsBlock({ oldest, open, isWhole }: Overview["holds"], nowMs: number): Block {
  return open === 0 && !isWhole ? textBlock("no open holds found so far") : holdBlock(oldest, open, nowMs);
}

/**
 * Returns the table of holds. `open` is the total number of open holds, of which the user may not be allowed to see
 * all.
 */
function holdBlock(holds: readonly OpenHold[], open: number, nowMs: number): Block {
  if (open === 0) return textBlock("no open holds");
  if (holds.length === 0) return textBlock(open === 1 ? "1 open hold" : `${formatCount(open)} open holds`);
  const columns = ["hold", "owner", "held", { right: "age" }, { right: "expires in" }];
  const text = (count: number): string => {
    const rows = holds
      .slice(0, count)
      .map(({ id, owner, amounts, omitted, openedAtMs, expiresAtMs }) => [
        id,
        owner ?? "",
        [
          ...amounts.map(({ key, delta }) => `${key} ${delta}`),
          ...(omitted === undefined ? [] : [`${omitted} not shown`]),
        ].join(", "),
        seconds(nowMs - openedAtMs),
        seconds(expiresAtMs - nowMs),
      ]);
    const more = open - rows.length;
    return `${formatTable(columns, rows)}${more > 0 ? `\nand ${formatCount(more)} more` : ""}`;
  };
  return { rows: Math.min(holds.length, holdsShown), otherLines: headingLines + 1, text };
}

const seconds = (ms: number): string => `${formatCount(Math.max(0, Math.round(ms / 1_000)))} s`;

/** Returns the table of nodes. Nodes with a problem come first, because not all may fit. */
function nodeBlock({ nodes }: ClusterSection): Block {
  const isWell = ({ isReachable, isReady }: ClusterSection["nodes"][number]): boolean => isReachable && isReady;
  const all = nodes.toSorted((left, right) => Number(isWell(left)) - Number(isWell(right)));
  const columns = ["node", "state", { right: "commands/s" }, { right: "lag" }];
  const text = (count: number): string => {
    const rows = all.slice(0, count).map((node) => {
      const { name, isReachable, isReady, isLeader, membership, isDrained, commandsPerSecond, lag } = node;
      const state = isReachable ? (isReady ? (isLeader ? "leader" : membership) : "not ready") : "not reachable";
      const load = formatCount(Math.round(commandsPerSecond));
      const drain = node.drainWaitsFor === undefined ? (isDrained ? ", drained" : "") : ", draining";
      const remark = node.isSuspected === true ? ", suspected" : drain;
      return [name, `${state}${remark}`, load, lag === null ? "-" : formatCount(lag)];
    });
    return formatTable(columns, rows);
  };
  return { rows: all.length, otherLines: headingLines, text };
}
