/**
 * Chooses an endpoint for each request: for the SDK and for other clients of several servers. Pure: time is an
 * argument, randomness is injected. It learns the health of endpoints only from requests.
 */
import { invariant, type Random } from "@quipu/core";
import { EndpointLoad } from "./endpoint-load.ts";
import { isEjected, OutlierEjection } from "./outlier-ejection.ts";
import { type Choose, policy, type BalancerName } from "./policies.ts";

/**
 * The load of an endpoint that returns grows to its full share over this time, because its caches and its JIT are cold.
 */
export const slowStartMs = 5000;

/** The initial share of the load, in percent: enough to measure the endpoint. */
export const slowStartPercentMin = 10;

const percent = 100;

export interface EndpointTraits {
  /** The weight for the policy `weighted`: an integer > 0. Default: 1. */
  readonly weight?: number;
  /** The endpoint's zone, for the policy `locality`. */
  readonly zone?: string | undefined;
}

export interface BalancerOptions {
  readonly policy: BalancerName;
  readonly random: Random;
  /** The zone of the caller, for `locality`. */
  readonly zone?: string | undefined;
}

/**
 * Chooses among endpoints, which are identified by index in the order in which they were added. All times are in ms,
 * from one monotonic clock.
 */
export class Balancer {
  readonly #endpoints: EndpointLoad[] = [];
  readonly #ejection = new OutlierEjection(this.#endpoints);
  readonly #random: Random;
  readonly #choose: Choose;

  constructor(options: BalancerOptions) {
    this.#random = options.random;
    this.#choose = policy(options.policy, options.random, options.zone);
  }

  /** Adds an endpoint and returns its index. With `index`, it replaces an endpoint that has no open requests. */
  add(traits: EndpointTraits = {}, index: number = this.#endpoints.length): number {
    const { weight = 1, zone } = traits;
    invariant(Number.isSafeInteger(weight) && weight > 0, `a weight must be an integer > 0: ${weight}`);
    this.#endpoints[index] = new EndpointLoad(index, weight, zone);
    return index;
  }

  /** Sets whether requests can be sent to the endpoint at all. An endpoint that comes back gets a slow start. */
  setUp(index: number, up: boolean, nowMs: number): void {
    const endpoint = this.#at(index);
    if (up && !endpoint.up) endpoint.warmFromMs = Math.max(endpoint.warmFromMs, nowMs);
    endpoint.up = up;
  }

  /**
   * Returns the endpoint for a request, or undefined if there is none. It is never down or not `usable`, and is an
   * ejected one only if all are ejected. `present` is the endpoint that the caller has used so far; some policies keep
   * it unless another is better.
   */
  pick(nowMs: number, usable: (index: number) => boolean = () => true, present?: number): number | undefined {
    const able = this.#endpoints.filter((endpoint) => endpoint.up && usable(endpoint.index));
    if (able.length <= 1) return able[0]?.index;
    const healthy = able.filter((endpoint) => !isEjected(endpoint, nowMs));
    const candidates = healthy.length > 0 ? healthy : able;
    const inUse = candidates.find(({ index }) => index === present);
    const chosen = this.#choose(candidates, nowMs, inUse);
    if (candidates.length === 1 || this.#mayTake(chosen, nowMs)) return chosen.index;
    // Slow start works the same for every policy: a part of the endpoint's requests goes to the others.
    const others = candidates.filter((endpoint) => endpoint !== chosen);
    return this.#choose(others, nowMs).index;
  }

  /** Reports that a request was sent to the endpoint. */
  started(index: number): void {
    this.#at(index).outstanding++;
  }

  /**
   * Reports that a request has ended; call it exactly once for each `started`. `failed` means no answer, or an error
   * that another endpoint might not have given. Omit the latency if it does not reflect speed, for example for a
   * connection that was open for hours.
   */
  finished(index: number, result: "succeeded" | "failed", latencyMs: number | undefined, nowMs: number): void {
    const endpoint = this.#at(index);
    invariant(endpoint.outstanding > 0, `endpoint ${index} finished a request that was never started`);
    endpoint.outstanding--;
    if (latencyMs !== undefined) {
      if (result === "succeeded") endpoint.observe(latencyMs, nowMs);
      else endpoint.observeFailure(latencyMs, nowMs);
    }
    this.#ejection.observe(endpoint, result === "succeeded", nowMs);
  }

  isEjected(index: number, nowMs: number): boolean {
    return isEjected(this.#at(index), nowMs);
  }

  #mayTake(endpoint: EndpointLoad, nowMs: number): boolean {
    const warmMs = nowMs - endpoint.warmFromMs;
    if (warmMs >= slowStartMs) return true;
    const share = Math.max(slowStartPercentMin, Math.floor((percent * warmMs) / slowStartMs));
    return this.#random.chance(share, percent);
  }

  #at(index: number): EndpointLoad {
    const endpoint = this.#endpoints[index];
    invariant(endpoint !== undefined, `no endpoint ${index} of ${this.#endpoints.length}`);
    return endpoint;
  }
}
