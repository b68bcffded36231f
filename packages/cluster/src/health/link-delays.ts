/** Finds out whether this node's network is bad: the round trips to nearly all peers take far longer than they did. */
import type { PeerStatus } from "@quipu/core";
import { patienceMs, type Reading, slowMs } from "./gauge.ts";

/** No distance on earth explains a longer round trip. */
const distanceMsMax = 300;
/** Twice `patienceMs`, so that a link which stalls now and then lags too. */
const windowMs = 2 * patienceMs;

interface Sample {
  readonly atMs: number;
  /** The part of the round trip that the distance does not explain. */
  readonly delayMs: number;
  /** The same, without what a pause of this process may explain. */
  readonly ofNetworkMs: number;
}

export class LinkDelays {
  /** The shortest round trip to each peer, by name. A node in another region is far, and not sick. */
  #distancesMs = new Map<string, number>();
  #samples: readonly Sample[] = [];

  /** Call it a few times per second. `pauseMs` is the longest recent pause of this process. */
  sample(nowMs: number, peers: readonly PeerStatus[], pauseMs: number): void {
    const before = this.#distancesMs;
    const distanceOf = ({ name, roundTripMs = Infinity }: PeerStatus): number =>
      Math.min(before.get(name) ?? distanceMsMax, roundTripMs);
    this.#distancesMs = new Map(peers.map((peer) => [peer.name, distanceOf(peer)]));
    const delaysMs = peers
      .filter(({ isIdle }) => isIdle !== true)
      .flatMap((peer) => (peer.roundTripMs === undefined ? [] : Math.max(0, peer.roundTripMs - 2 * distanceOf(peer))))
      .sort((left, right) => left - right);
    // The lower quartile: slow links to a few peers are the trouble of those peers.
    const delayMs = delaysMs[(delaysMs.length - 1) >> 2];
    const recent = this.#samples.filter(({ atMs }) => nowMs - atMs < windowMs);
    this.#samples =
      delayMs === undefined
        ? []
        : [...recent, { atMs: nowMs, delayMs, ofNetworkMs: Math.max(0, delayMs - 2 * pauseMs) }];
  }

  /** Undefined without a link. */
  get reading(): Reading | undefined {
    const samples = this.#samples;
    const last = this.#samples.at(-1);
    if (last === undefined) return undefined;
    const meanOf = (key: "delayMs" | "ofNetworkMs"): number =>
      samples.reduce((sum, each) => sum + each[key], 0) / samples.length;
    const delayMs = Math.round(meanOf("delayMs"));
    const slow = samples.filter(({ ofNetworkMs }) => ofNetworkMs >= slowMs);
    const hasLasted = slow.at(-1) === last && last.atMs - (slow[0] as Sample).atMs >= patienceMs - 100;
    const isBad = hasLasted && slow.length >= 3 && meanOf("ofNetworkMs") >= slowMs;
    return { delayMs, lag: isBad ? `adds ${delayMs} ms to a round trip on average` : undefined };
  }
}
