/**
 * Events that happen to a cluster while it counts. Each starts when the count reaches its mark. Measures the longest
 * time without a successful write during each event.
 */
import { isWhole, type LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import type { Progress } from "@quipu/platform/terminal/progress";
import { formatCount } from "@quipu/platform/terminal/table";
import { delay, within } from "@quipu/testkit/delay";
import type { WriteGaps } from "@quipu/testkit/write-gaps";

export interface ActEvent {
  readonly what: string;
  readonly afterHits: number;
  /** Longest time without a successful write, from this event until the cluster had settled. */
  readonly withoutWriteMs: number;
}

/** One event. The time without a write is measured while it runs. */
export interface Act {
  /** Called when the event starts; returns its description. */
  readonly what: (stage: Stage) => Promise<string>;
  readonly happen: (stage: Stage) => Promise<void>;
}

const pollMs = 50;
/** Timeout for a node's start, on a busy machine. */
const wholeMsMax = 60_000;
/** Timeout for a whole event; longer than the sum of all timeouts within it. */
const actMsMax = 240_000;

/** The cluster, with helpers for events. */
export class Stage {
  readonly cluster: LocalCluster;

  constructor(cluster: LocalCluster) {
    this.cluster = cluster;
  }

  leader(): Promise<LocalNode> {
    return this.until("a leader", () => this.cluster.leader());
  }

  async whenWhole(): Promise<void> {
    await this.until("all nodes", async () => {
      const status = await this.cluster.status();
      const isThere =
        status?.cluster !== null && status !== undefined && isWhole(status.cluster, this.cluster.nodes.length);
      return isThere ? true : undefined;
    });
  }

  async until<Result>(what: string, check: () => Promise<Result | undefined>): Promise<Result> {
    const endMs = performance.now() + wholeMsMax;
    while (performance.now() < endMs) {
      const found = await check();
      if (found !== undefined) return found;
      await delay(pollMs);
    }
    throw new Error(`waited ${wholeMsMax} ms for ${what}; ${await this.describe()}`);
  }

  /** Describes the state of each node, to explain why something did not happen. */
  async describe(): Promise<string> {
    const { nodes } = this.cluster;
    const said = await Promise.all(nodes.map(async (node) => ({ node, status: await this.cluster.status([node]) })));
    const lines = said.map(({ node: { name, server }, status }) => {
      if (!server.isRunning) return `${name} is not running`;
      if (status === undefined) return `${name} is not responding`;
      const waits = status.cluster?.waitingFor ?? undefined;
      return `${name} is on ${status.engine}, ${waits === undefined ? "ready" : `waiting for ${waits}`}`;
    });
    return lines.join("; ");
  }
}

export class Acts {
  readonly events: ActEvent[] = [];
  /** Rejects if an event fails; never resolves. */
  readonly failure: Promise<never>;
  readonly #stage: Stage;
  readonly #bar: Pick<Progress, "note">;
  readonly #gaps: WriteGaps;
  readonly #acts: { readonly mark: number; readonly act: Act }[];
  #running: Promise<void> = Promise.resolve();
  #isRunning = false;
  #hasFailed = false;
  #fail: (error: unknown) => void = () => {};

  constructor(cluster: LocalCluster, acts: readonly Act[], hits: number, bar: Pick<Progress, "note">, gaps: WriteGaps) {
    this.#stage = new Stage(cluster);
    this.#bar = bar;
    this.#gaps = gaps;
    this.#acts = acts.map((act, index) => ({ act, mark: Math.floor((hits * (index + 1)) / (acts.length + 1)) }));
    this.failure = new Promise((_resolve, reject) => (this.#fail = reject));
    this.failure.catch(() => undefined);
  }

  /** True while an event runs. The remaining hits should then come slowly, so that some are left for the next event. */
  get isBehind(): boolean {
    return this.#isRunning;
  }

  reached(hits: number): void {
    const next = this.#acts[0];
    if (next === undefined || hits < next.mark || this.#isRunning || this.#hasFailed) return;
    this.#acts.shift();
    this.#isRunning = true;
    this.#running = within(actMsMax, "an act", this.#play(next.act, hits), () => this.#stage.describe())
      .catch((error: unknown) => {
        this.#hasFailed = true;
        this.#fail(error);
      })
      .finally(() => (this.#isRunning = false));
  }

  /** True until all events are over, or one has failed. */
  get isUnfinished(): boolean {
    return !this.#hasFailed && (this.#acts.length > 0 || this.#isRunning);
  }

  async finished(): Promise<void> {
    await Promise.race([this.failure, this.#running]);
    if (this.#acts.length > 0) throw new Error("counting finished before all events had happened");
  }

  async #play(act: Act, afterHits: number): Promise<void> {
    const what = await act.what(this.#stage);
    this.#gaps.take();
    this.#bar.note(`${what}, ${formatCount(afterHits)} done`);
    await act.happen(this.#stage);
    const withoutWriteMs = Math.round(this.#gaps.take());
    this.#bar.note(`  longest time without a successful write: ${formatCount(withoutWriteMs)} ms`);
    this.events.push({ what, afterHits, withoutWriteMs });
  }
}
