/** Learns from the requests for /readyz how long a load balancer needs to notice that this node is no longer ready. */

/** Balancers take a node out after two or three failed probes. */
const failuresNeeded = 3;
/** The time for the requests that a balancer has already sent. */
const marginMs = 300;
/** Docker ends a container 10 s after SIGTERM, and the stop itself needs some of that. */
const noticeMsMax = 7_000;
const probesMax = 8;
/** Fewer probes come from a script that has waited for the start. */
const probesMin = 3;
const probersMax = 64;

/** Probes of several balancers interleave, and each needs its own failures. So every prober has its own interval. */
export class Probes {
  /** The monotonic times of the last probes that were answered with "ready", oldest first. */
  readonly #timesMs: number[] = [];
  /** The same by prober, the latest one last. Those whose addresses keep changing count only above. */
  readonly #byProber = new Map<string, number[]>();

  /** `prober` tells the senders apart. */
  passed(nowMs: number, prober: string): void {
    const own = this.#byProber.get(prober) ?? [];
    this.#byProber.delete(prober);
    this.#byProber.set(prober, own);
    const [earliest = prober] = this.#byProber.keys();
    if (this.#byProber.size > probersMax) this.#byProber.delete(earliest);
    for (const timesMs of [this.#timesMs, own]) if (timesMs.push(nowMs) > probesMax) timesMs.shift();
  }

  /** Returns the time for which a node should go on serving once it is not ready. It is 0 if nothing probes it. */
  noticeMs(nowMs: number): number {
    return Math.max(...[this.#timesMs, ...this.#byProber.values()].map((timesMs) => noticeMsOf(timesMs, nowMs)));
  }
}

function noticeMsOf(timesMs: readonly number[], nowMs: number): number {
  if (timesMs.length < probesMin) return 0;
  const intervalMs = Math.max(...timesMs.slice(1).map((timeMs, at) => timeMs - (timesMs[at] ?? timeMs)));
  const neededMs = failuresNeeded * intervalMs + marginMs;
  return nowMs - (timesMs.at(-1) ?? 0) > neededMs ? 0 : Math.min(neededMs, noticeMsMax);
}
