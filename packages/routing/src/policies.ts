/** The balancing policies: each chooses one of several usable endpoints. */
import { type Random, unreachable } from "@quipu/core";
import type { EndpointLoad } from "./endpoint-load.ts";

export const balancerNames = [
  "random",
  "round-robin",
  "weighted",
  "least-outstanding",
  "power-of-two-choices",
  "latency-aware",
  "locality",
] as const;

export type BalancerName = (typeof balancerNames)[number];

/**
 * Chooses one of `candidates`, which are at least one and sorted by index. `present` is the endpoint that the caller
 * uses now, if it is among them; a policy may prefer it.
 */
export type Choose = (candidates: readonly EndpointLoad[], nowMs: number, present?: EndpointLoad) => EndpointLoad;

/** Creates the policy with this name. `zone` is the caller's own zone, for `locality`. */
export function policy(name: BalancerName, random: Random, zone: string | undefined): Choose {
  switch (name) {
    case "random":
      return (candidates) => drawn(candidates, random);
    case "round-robin":
      return roundRobin();
    case "weighted":
      return smoothWeighted();
    case "least-outstanding":
      return (candidates) => leastOutstanding(candidates, random);
    case "power-of-two-choices":
      return twoChoices(random, isLessBusy);
    case "latency-aware":
      return twoChoices(random, (one, other, nowMs) => one.cost(nowMs) < other.cost(nowMs));
    case "locality":
      return nearest(zone, twoChoices(random, isLessBusy));
    default:
      return unreachable(name);
  }
}

const outstanding = (endpoint: EndpointLoad): number => endpoint.outstanding;

/** Measurements of equally fast endpoints differ by up to this factor; the load is spread among them. */
const equallyFastFactor = 1.25;

/**
 * Compares endpoints by their outstanding requests. A caller that awaits each answer finds none busy, so speed breaks a
 * tie if it differs clearly: in a cluster, the leader answers faster than the other nodes.
 */
function isLessBusy(one: EndpointLoad, other: EndpointLoad, nowMs: number): boolean {
  if (one.outstanding !== other.outstanding) return one.outstanding < other.outstanding;
  return one.usualMs(nowMs) <= equallyFastFactor * other.usualMs(nowMs);
}

function drawn(candidates: readonly EndpointLoad[], random: Random): EndpointLoad {
  return candidates[random.below(candidates.length)] as EndpointLoad;
}

function roundRobin(): Choose {
  let last = -1;
  return (candidates) => {
    // By index, not by position among the candidates, so that an endpoint that is skipped for a while does not change
    // the order of the others.
    const chosen = candidates.find((endpoint) => endpoint.index > last) ?? (candidates[0] as EndpointLoad);
    last = chosen.index;
    return chosen;
  };
}

/** The smooth weighted round robin of nginx: in proportion to the weights, without long runs on one endpoint. */
function smoothWeighted(): Choose {
  const credits = new Map<EndpointLoad, number>();
  return (candidates) => {
    let total = 0;
    let best: EndpointLoad | undefined;
    for (const endpoint of candidates) {
      total += endpoint.weight;
      credits.set(endpoint, (credits.get(endpoint) ?? 0) + endpoint.weight);
      if (best === undefined || (credits.get(endpoint) ?? 0) > (credits.get(best) ?? 0)) best = endpoint;
    }
    const chosen = best as EndpointLoad;
    credits.set(chosen, (credits.get(chosen) ?? 0) - total);
    return chosen;
  };
}

function leastOutstanding(candidates: readonly EndpointLoad[], random: Random): EndpointLoad {
  const least = Math.min(...candidates.map(outstanding));
  // Break ties at random; otherwise many idle clients would all begin with the first endpoint.
  return drawn(
    candidates.filter((endpoint) => endpoint.outstanding === least),
    random,
  );
}

/**
 * The better of two random endpoints (Mitzenmacher 2001): nearly as even as the best of all, without many clients
 * moving to the same endpoint at once. The endpoint in use is always one of the two, so that a caller that has found
 * the fastest one stays.
 */
function twoChoices(
  random: Random,
  isBetter: (one: EndpointLoad, other: EndpointLoad, nowMs: number) => boolean,
): Choose {
  return (candidates, nowMs, present) => {
    const first = present ?? drawn(candidates, random);
    if (candidates.length === 1) return first;
    const others = candidates.filter((endpoint) => endpoint !== first);
    const second = drawn(others, random);
    return isBetter(second, first, nowMs) ? second : first;
  };
}

/** Restricts a policy to the endpoints in the caller's own zone, as long as there are any. */
function nearest(zone: string | undefined, among: Choose): Choose {
  return (candidates, nowMs, present) => {
    const near = candidates.filter((endpoint) => endpoint.zone === zone);
    if (near.length === 0) return among(candidates, nowMs, present);
    return among(near, nowMs, present?.zone === zone ? present : undefined);
  };
}
