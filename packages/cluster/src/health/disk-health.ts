/**
 * Makes a node step aside while its disk hangs, or is far slower than those of the other nodes
 * (docs/design/health.md). It then costs the cluster no more than a dead node.
 *
 *              its disk lags, and the others can do without it
 *     serving ─────────────────────────────────────────────────► aside: it leads nothing, and refuses clients
 *             ◄─────────────────────────────────────────────────
 *              5 s without a lag, or the others need it again
 */
import type { MemberId } from "@quipu/consensus";
import { type Clock, type Logger, QuipuError } from "@quipu/core";
import type { WriteGate } from "@quipu/shard";
import type { ClusterNode } from "../node/cluster-node.ts";
import type { NodeReport } from "../peers/node-report.ts";
import { SyncTimes } from "./sync-times.ts";

export interface DiskHealthOptions {
  readonly clock: Pick<Clock, "monotonicMs">;
  readonly log: Logger;
  readonly gate?: WriteGate | undefined;
  /** Called when the node has stepped aside. */
  readonly onAside?: (() => void) | undefined;
}

/** A commit in progress lags after this time. It is twice the interval of reports. */
const laggingMs = 1_000;
/** A disk lags if all its commits have been slow for this long, and hangs if a single one takes this long. */
const patienceMs = 3_000;
/** A disk is well if it is this many times as fast as the one that lags. */
const fasterBy = 5;
/** The time without a lag after which a node serves again. It doubles whenever the lag soon returns. */
const calmMsMin = 5_000;
const calmMsMax = 60_000;
const backoffResetMs = 300_000;

interface Lag {
  readonly text: string;
  readonly syncMs: number;
  /** The monotonic time at which it was last seen. */
  readonly seenMs: number;
}

export class DiskHealth {
  readonly times: SyncTimes;
  readonly #options: DiskHealthOptions;
  /** Set while the node stands aside. */
  #aside: Lag | undefined;
  #calmMs = calmMsMin;
  #returnedMs = -Infinity;
  /** The reports of the previous check. A node whose event loop is blocked sends no new one. */
  #earlier: readonly NodeReport[] = [];

  constructor(options: DiskHealthOptions) {
    this.#options = options;
    this.times = new SyncTimes(options.clock);
  }

  /** What is wrong with the disk, such as "has not finished a sync for 12 s". Undefined if the node may serve. */
  get problem(): string | undefined {
    const { runningMs } = this.times;
    return runningMs >= patienceMs ? hangText(runningMs) : this.#aside?.text;
  }

  /** Call it as often as nodes report. `reports` are those of the other reachable nodes. */
  async check(node: ClusterNode | undefined, reports: readonly NodeReport[]): Promise<void> {
    const [nowMs, earlier, before] = [this.#options.clock.monotonicMs(), this.#earlier, this.#aside];
    this.#earlier = reports;
    const lag = this.#lag(nowMs) ?? (before && nowMs - before.seenMs < this.#calmMs ? before : undefined);
    if (lag === undefined || node === undefined) return this.#change(undefined, nowMs);
    const well = reports.filter(({ ready, syncMs = 0 }) => ready && syncMs * fasterBy <= lag.syncMs);
    // An idle or a silent node does not show that this one is worse off.
    const isOutdone = well.some((report) => report.syncMs !== undefined && !earlier.includes(report));
    const isSpare = node.canBeSparedBy(well.map(({ member }) => member as MemberId));
    this.#change(isSpare && (isOutdone || before !== undefined) ? lag : undefined, nowMs);
    if (this.#aside !== undefined) await node.handOver();
  }

  #lag(seenMs: number): Lag | undefined {
    const { runningMs, slowForMs, syncMs = 0 } = this.times;
    if (runningMs >= laggingMs) return { text: hangText(runningMs), syncMs, seenMs };
    return slowForMs < patienceMs ? undefined : { text: `takes ${Math.round(syncMs)} ms for a sync`, syncMs, seenMs };
  }

  #change(aside: Lag | undefined, nowMs: number): void {
    const [{ log, gate, onAside }, wasAside] = [this.#options, this.#aside !== undefined];
    this.#aside = aside;
    if (gate !== undefined)
      gate.sick = aside && new QuipuError("NOT_READY", `the disk of this node ${aside.text}; use another node`);
    if (wasAside === (aside !== undefined)) return;
    if (aside === undefined) {
      this.#returnedMs = nowMs;
      return log.info({}, "this node serves clients again");
    }
    this.#calmMs = nowMs - this.#returnedMs < backoffResetMs ? Math.min(2 * this.#calmMs, calmMsMax) : calmMsMin;
    log.warn({}, `the disk ${aside.text}: this node leaves its leaderships and its clients to the others`);
    onAside?.();
  }
}

function hangText(runningMs: number): string {
  return `has not finished a sync for ${Math.floor(runningMs / 1000)} s`;
}
