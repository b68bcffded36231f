/**
 * Makes a node step aside while its disk, its process, its network or its connection to the datastore is far slower
 * than those of the other nodes (docs/design/health.md). It then costs the cluster no more than a dead node.
 *
 *              a part lags, and the others can do without the node
 *     serving ─────────────────────────────────────────────────► aside: it leads nothing, and refuses clients
 *             ◄─────────────────────────────────────────────────
 *              5 s without a lag, or the others need it again
 */
import { type Disk, type NodePart, nodeParts, QuipuError, type Sickness, sicknessText } from "@quipu/core";
import type { WriteGate } from "@quipu/shard";
import type { ReachedPeer } from "../peers/control-channel.ts";
import type { NodeContext } from "../peers/node-context.ts";
import { canStandIn, type NodeReport } from "../peers/node-report.ts";
import { CallTimes } from "./call-times.ts";
import { laggingMs, type Reading, slowMs } from "./gauge.ts";
import { LinkDelays } from "./link-delays.ts";
import { ProcessPauses } from "./process-pauses.ts";
import { DiskProbe } from "./timed-disk.ts";

export interface HealthWatchOptions extends Pick<NodeContext, "clock" | "log" | "machine" | "node"> {
  readonly gate?: WriteGate | undefined;
  /**
   * True if this process ran a node before, which its cluster has evicted. The new node begins aside, because it takes
   * seconds to notice that the process is still starved.
   */
  readonly wasEvicted?: boolean | undefined;
}

/** The other nodes, as this one sees them. */
export interface HealthPeers {
  readonly peers: readonly ReachedPeer[];
  /** The reports of the reachable ones. */
  readonly othersNow: readonly NodeReport[];
}

/** Another node is better off if it is this many times as fast. */
const fasterBy = 5;
/**
 * The time without a lag after which a node serves again. It triples whenever the lag soon returns, because some
 * sicknesses show only under load.
 */
const calmMsMin = 5_000;
const calmMsMax = 300_000;
const backoffResetMs = 300_000;
/** The delay of a datastore that refuses the node's connections. */
const unreachableMs = 1_000_000;
/** A read of the datastore takes up to so many turns of the event loop, which are long in a busy process. */
const turnsPerRead = 4;
/** Fewer slow probes in a row may be bad luck. */
const slowProbesMin = 5;
/** The intervals of the disk probe. After a slow one they are short, so that a series is soon complete. */
const probeMs = { usually: 1_000, whileSlow: 100 } as const;

interface Lag extends Sickness {
  readonly delayMs: number;
  /** The monotonic time at which it was last seen. */
  readonly seenMs: number;
}

const eviction = { part: "process", text: "was evicted and has only just rejoined", delayMs: 1_000 } as const;

export class HealthWatch {
  readonly syncs: CallTimes;
  readonly datastoreReads: CallTimes;
  readonly #options: HealthWatchOptions;
  readonly #diskProbe = new DiskProbe();
  /** Times whole probes of the disk, which can also hang before their sync. */
  readonly #probes: CallTimes;
  readonly #links = new LinkDelays();
  /** Undefined until the node has peers. */
  #pauses: ProcessPauses | undefined;
  /** Set while the node stands aside. */
  #aside: Lag | undefined;
  /** Set while this node cannot use a datastore that others can. They then evict it, even if they need its replicas. */
  #cutOff: Lag | undefined;
  /** Set while a node in a datastore loads, once its process has been starved, even if the others cannot spare it. */
  #slowStart: Sickness | undefined;
  #calmMs = calmMsMin;
  #returnedMs = -Infinity;
  /** The reports of the previous check. A node whose event loop is blocked sends no new one. */
  #earlier: readonly NodeReport[] = [];
  #checkedMs = -Infinity;
  #probedUpTo = 0;

  constructor(options: HealthWatchOptions) {
    this.#options = options;
    this.syncs = new CallTimes(options.clock, "a sync");
    this.#probes = new CallTimes(options.clock, "a sync");
    this.datastoreReads = new CallTimes(options.clock, "a read");
    this.#beginTrial();
  }

  close(): void {
    this.#pauses?.close();
    this.#diskProbe.close();
  }

  /** Undefined if the node may serve. */
  get sickness(): Sickness | undefined {
    const { isHung, lag: text } = this.syncs.reading ?? {};
    if (isHung === true && text !== undefined && !this.#isInDatastore) return { part: "disk", text };
    const lag = this.#aside ?? this.#cutOff ?? this.#slowStart;
    return lag && { part: lag.part, text: lag.text };
  }

  get isAside(): boolean {
    return this.#aside !== undefined;
  }

  get startsSlowly(): boolean {
    return this.#slowStart !== undefined;
  }

  /** True if a part is slow, however briefly. The nodes then compare their reports at the usual pace. */
  get isSlow(): boolean {
    return nodeParts.some((part) => (this.#readingOf(part)?.delayMs ?? 0) >= slowMs);
  }

  /** The figures that other nodes compare with their own. */
  get report(): Pick<NodeReport, "delaysMs" | "lagMs" | "sickness"> {
    const delaysMs = Object.fromEntries(nodeParts.map((part) => [part, this.#readingOf(part)?.delayMs]));
    return { delaysMs, lagMs: this.#worstLag()?.delayMs, sickness: this.sickness };
  }

  /** Call it as often as nodes report. */
  check({ peers, othersNow: reports }: HealthPeers): void {
    const { clock, machine } = this.#options;
    if (reports.length > 0 && this.#pauses === undefined) {
      this.#pauses = new ProcessPauses(clock, () => machine.cpuMs());
      // A node that has been serving alone keeps its clients.
      if (this.isAside || this.#options.node()?.isServing !== true) this.#beginTrial();
    }
    const nowMs = clock.monotonicMs();
    const node = this.#options.node();
    const earlier = this.#earlier;
    const before = this.#aside;
    this.#links.sample(nowMs, peers, this.#pauses?.longestMs ?? 0);
    this.#earlier = reports;
    // Without a peer, no lag is a reason to stay aside (K2).
    const found = this.#pauses === undefined ? undefined : this.#worstLag();
    if (!this.#isInDatastore || node?.isServing === true) this.#slowStart = undefined;
    else if (found?.part === "process") this.#slowStart = found;
    // After a freeze of the process, calls seem to hang whose results are waiting for it.
    const present = found?.part === "process" || nowMs - this.#checkedMs < laggingMs || before ? found : undefined;
    this.#checkedMs = nowMs;
    const lag = present ?? (before && nowMs - before.seenMs < this.#calmMs ? before : undefined);
    if (lag === undefined || node?.openShards === undefined || this.#pauses === undefined) {
      this.#cutOff = undefined;
      return this.#change(before && lag, nowMs);
    }
    // Of two nodes with different troubles, only one can be far worse off (K2).
    const well = reports
      .filter(canStandIn)
      .filter(({ delaysMs, lagMs = 0 }) => Math.max(delaysMs?.[lag.part] ?? 0, lagMs) * fasterBy <= lag.delayMs);
    // An idle or a silent node does not show that this one is worse off.
    const isOutdone = well.some((report) => report.delaysMs?.[lag.part] !== undefined && !earlier.includes(report));
    const isCutOff = present?.part === "datastore" && this.#readingOf("datastore")?.isHung === true;
    this.#cutOff = isCutOff && (isOutdone || (this.#cutOff !== undefined && well.length > 0)) ? present : undefined;
    this.#change(node.canBeSparedBy(well) && (isOutdone || before !== undefined) ? lag : undefined, nowMs);
  }

  /** Tries the disk of a node in a datastore, unless the node has been idle since the last call. */
  async probe(disk: Disk): Promise<void> {
    const shards = this.#options.node()?.openShards?.all() ?? [];
    const upTo = shards.reduce((sum, { machine }) => sum + (machine.appliedLsn % 2 ** 32), 0);
    if (upTo === this.#probedUpTo) return;
    this.#probedUpTo = upTo;
    await this.#probes.time(this.#diskProbe.run(disk, this.syncs));
  }

  get probeIntervalMs(): number {
    return (this.syncs.reading?.delayMs ?? 0) < slowMs ? probeMs.usually : probeMs.whileSlow;
  }

  /** Makes the successor of an evicted node stand aside for the next seconds. */
  #beginTrial(): void {
    const { wasEvicted, clock } = this.#options;
    if (wasEvicted === true) this.#change({ ...eviction, seenMs: clock.monotonicMs() }, clock.monotonicMs());
  }

  get #isInDatastore(): boolean {
    return this.#options.node()?.topology?.isInDatastore === true;
  }

  get #ofDisk(): Reading | undefined {
    const shards = this.#options.node()?.openShards?.all() ?? [];
    const delayMs = Math.round(Math.max(0, ...shards.map(({ parts }) => parts.replica?.readingMs ?? 0)));
    const reading = this.#beyondPauses(this.#isInDatastore ? this.#ofProbes : this.syncs.reading, 1);
    // All replicas make the same reads, so that the others show what is usual.
    if (delayMs > (reading?.delayMs ?? 0) && reading?.lag === undefined) {
      const lag = `has not finished a read in ${Math.floor(delayMs / 1000)} s`;
      return { delayMs, lag: delayMs >= laggingMs ? lag : undefined };
    }
    return reading;
  }

  get #ofProbes(): Reading | undefined {
    const whole = this.#probes.reading;
    const sync = this.syncs.reading;
    // A single probe may wait for a large checkpoint, and no change waits for the probe.
    if (whole?.isHung !== undefined) return whole.isHung ? whole : { delayMs: whole.delayMs };
    return this.syncs.slowCalls < slowProbesMin ? sync && { delayMs: sync.delayMs } : sync;
  }

  #readingOf(part: NodePart): Reading | undefined {
    if (part === "disk") return this.#ofDisk;
    if (part === "process") return this.#pauses?.reading;
    if (part === "network") return this.#links.reading;
    const problem = this.#options.node()?.logProblem;
    if (problem !== undefined)
      return { delayMs: unreachableMs, lag: `has failed: ${problem.slice(0, 200)}`, isHung: true };
    return this.#beyondPauses(this.datastoreReads.reading, turnsPerRead);
  }

  /** Returns the reading without its lag if the process's own pauses explain it, for calls that take so many turns. */
  #beyondPauses(reading: Reading | undefined, turns: number): Reading | undefined {
    if (reading === undefined || reading.isHung === true) return reading;
    const { delayMs } = reading;
    return delayMs - turns * (this.#pauses?.longestMs ?? 0) >= slowMs ? reading : { delayMs };
  }

  /** A starved process makes all other parts seem slow, so it comes first. */
  #worstLag(): Lag | undefined {
    const seenMs = this.#options.clock.monotonicMs();
    const lags = nodeParts.flatMap((part) => {
      const { lag: text, delayMs = 0 } = this.#readingOf(part) ?? {};
      return text === undefined ? [] : { part, text, delayMs, seenMs };
    });
    return lags.find(({ part }) => part === "process") ?? lags.sort((left, right) => right.delayMs - left.delayMs)[0];
  }

  #change(aside: Lag | undefined, nowMs: number): void {
    const { log, gate } = this.#options;
    const wasAside = this.#aside !== undefined;
    this.#aside = aside;
    const text = aside && sicknessText(aside, "this node");
    if (aside === undefined) gate?.open("sick");
    else gate?.close("sick", new QuipuError("NOT_READY", `${text}; use another node`));
    if (wasAside === (aside !== undefined)) return;
    if (aside === undefined) {
      this.#returnedMs = nowMs;
      return log.info({}, "this node is serving clients again");
    }
    this.#calmMs = nowMs - this.#returnedMs < backoffResetMs ? Math.min(3 * this.#calmMs, calmMsMax) : calmMsMin;
    log.warn({}, `${text}: handing its leaderships and clients over to other nodes`);
  }
}
