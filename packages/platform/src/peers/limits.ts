/** Limits and timeouts of the links between nodes, each with its reason. */
import { controlBytesMax, peerFrameBytesMax } from "@quipu/protocol";

export interface PeerSettings {
  /** Interval at which the links are checked, and at which the round trip of those in use is measured. */
  readonly beatMs: number;
  /** A link that sends but receives nothing for this long (six beats) is closed. This also ends half-open connections. */
  readonly silenceMs: number;
  /** An idle connection is pinged only at every n-th beat, because a large cluster has many. */
  readonly idleBeats: number;
  /**
   * Timeout of a handshake. Between machines, it takes a few round trips; a slower connection only occupies a slot.
   * A connection that is being replaced lasts as long.
   */
  readonly handshakeMs: number;
  /**
   * If a process has sent something within this time, it is alive, and another process with the same node
   * name is refused.
   */
  readonly aliveMs: number;
  /** Shortest and longest wait before connecting again. A restarting node is back within a second or two. */
  readonly backoffMsMin: number;
  readonly backoffMsMax: number;
  /** After a link was up for this long, the waits start again from the shortest. */
  readonly steadyMs: number;
  /** Bytes that may wait for one node: four frames of the largest size. Consensus keeps less in flight to a member. */
  readonly queuedBytesMax: number;
  /**
   * Maximum number of unauthenticated connections. A cluster has far fewer nodes; the oldest connection is closed
   * first.
   */
  readonly unauthenticatedMax: number;
}

export const defaultPeerSettings: PeerSettings = {
  beatMs: 500,
  silenceMs: 3000,
  idleBeats: 40,
  handshakeMs: 3000,
  aliveMs: 2000,
  backoffMsMin: 50,
  backoffMsMax: 2000,
  steadyMs: 1000,
  queuedBytesMax: 4 * peerFrameBytesMax,
  unauthenticatedMax: 256,
};

/**
 * Returns the limit on unauthenticated connections. It is lower if the process may open few files, so that they cannot
 * take the descriptors that the log needs.
 */
export function unauthenticatedMaxWithin(descriptors: number): number {
  return Math.min(defaultPeerSettings.unauthenticatedMax, Math.max(16, Math.floor(descriptors / 64)));
}

/**
 * Control messages may exceed the limit for datagrams by this much, so that they get through when the queue is full.
 */
export const controlHeadroomBytes: number = 64 * controlBytesMax;

/** The time that a closing connection may take to send its remaining bytes. */
export const goodbyeMs = 1000;

/** The minimum length of the cluster secret. A shorter key for HMAC-SHA256 could be guessed. */
export const secretBytesMin = 16;

/** Minimum time between two log lines about the same refusal. */
export const refusalLogMs = 10_000;
/**
 * The maximum number of different refusals that are logged within {@link refusalLogMs}. An untrusted client can make
 * each refusal different by changing the name that it sends.
 */
export const refusalsRememberedMax = 32;
