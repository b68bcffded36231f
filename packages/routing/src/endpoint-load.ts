/** A balancer's record of one endpoint: its settings, and the load and latency measured from requests. */

/**
 * Approximate half-life of a measured latency. Finagle's default: long enough to remember a slow period, short enough
 * that a slow endpoint is tried again.
 */
const latencyMemoryMs = 10_000;

/**
 * Approximate half-life of the usual latency. Among equally busy endpoints, one call every few seconds then checks
 * whether a slower one has become faster.
 */
const usualMemoryMs = 5_000;

/** Factor by which one answer changes the usual latency: a very slow answer counts no more than a slightly slow one. */
const usualStep = 1.1;

/** Assumed latency of an endpoint that has not answered yet; further requests should go elsewhere. */
const unknownLatencyMs = 1000;

export class EndpointLoad {
  readonly index: number;
  /** The weight for the policy `weighted`; > 0. */
  readonly weight: number;
  readonly zone: string | undefined;
  /** True if the balancer's owner says that requests can be sent to the endpoint. */
  up = true;
  /** Requests that have started and not finished; >= 0. */
  outstanding = 0;
  /** Failures since the last success. */
  consecutiveFailures = 0;
  /** The number of successes in the current window of success rates. `failures` counts the others. */
  successes = 0;
  failures = 0;
  /** The endpoint is ejected until this time. */
  ejectedUntilMs: number = -Infinity;
  /** Number of past ejections, which determines the length of the next one. */
  ejections = 0;
  /** Slow start begins at this time. */
  warmFromMs: number = -Infinity;
  #latencyMs = 0;
  #usualMs = 0;
  #measuredAtMs = 0;

  constructor(index: number, weight: number, zone: string | undefined) {
    this.index = index;
    this.weight = weight;
    this.zone = zone;
  }

  /**
   * Records a latency. The estimate is sensitive to peaks, like Finagle's `PeakEwma`: a higher latency counts at once
   * and in full, a lower one only gradually. The weight of the past is memory / (memory + elapsed) instead of an
   * exponential: many small steps give about the same result, and arithmetic without `exp` is identical on every
   * machine.
   */
  observe(latencyMs: number, nowMs: number): void {
    const past = this.#pastWeight(nowMs);
    this.#observeUsual(latencyMs, nowMs);
    this.#latencyMs = latencyMs > this.#latencyMs ? latencyMs : this.#latencyMs * past + latencyMs * (1 - past);
    this.#measuredAtMs = nowMs;
  }

  /**
   * Approximates the median: half of the answers raise it, half lower it. After a time without samples the old value
   * soon loses its influence.
   */
  #observeUsual(latencyMs: number, nowMs: number): void {
    const usualMs = this.#usualMs;
    if (usualMs === 0) this.#usualMs = latencyMs;
    else if (latencyMs > usualMs) this.#usualMs = Math.min(latencyMs, usualMs * usualStep);
    else this.#usualMs = Math.max(latencyMs, (usualMs / usualStep) * this.#pastWeight(nowMs, usualMemoryMs));
  }

  /** Records the latency of a failure, but only if it was slow: a fast failure says nothing about speed. */
  observeFailure(latencyMs: number, nowMs: number): void {
    if (latencyMs > this.#latencyMs) this.observe(latencyMs, nowMs);
  }

  /** Expected cost of one more request: the latency times the number of requests that share the endpoint. */
  cost(nowMs: number): number {
    // The latency decays without samples, so that an endpoint that was avoided as slow is tried again.
    const latencyMs = this.#latencyMs * this.#pastWeight(nowMs);
    if (latencyMs === 0 && this.outstanding > 0) return unknownLatencyMs * (this.outstanding + 1);
    return latencyMs * (this.outstanding + 1);
  }

  /**
   * The usual latency; 0 before the first answer. Like the cost, it decays without samples. Unlike the cost, it
   * tolerates single slow answers: otherwise a caller that awaits each answer would avoid the fastest endpoint for
   * minutes after one.
   */
  usualMs(nowMs: number): number {
    return this.#usualMs * this.#pastWeight(nowMs, usualMemoryMs);
  }

  #pastWeight(nowMs: number, memoryMs: number = latencyMemoryMs): number {
    return memoryMs / (memoryMs + Math.max(0, nowMs - this.#measuredAtMs));
  }
}
