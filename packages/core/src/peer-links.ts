/** The links between the nodes of a cluster. */
import type { PeerAddress } from "./nodes.ts";

/** This node's current identity, which it sends at the start of every link. */
export interface PeerSelf {
  /** `[A-Za-z0-9][A-Za-z0-9._-]{0,62}` */
  readonly name: string;
  /** The id of the cluster, or 0 if the node is not in one yet. */
  readonly cluster: number;
  /** The number of the node, or 0 if it has none yet. */
  readonly node: number;
}

/** Traffic with one node since this process started, including handshakes and heartbeats. */
export interface Traffic {
  bytesSent: number;
  bytesReceived: number;
  framesSent: number;
  framesReceived: number;
  /** Frames dropped because too many bytes were waiting. */
  framesDropped: number;
}

export interface PeerStatus extends Readonly<Traffic> {
  readonly name: string;
  readonly address: PeerAddress;
  /** True while this node's link to it is up. */
  readonly reachable: boolean;
  /** The identity that the node sent last; undefined if it never connected. */
  readonly node: number | undefined;
  readonly member: number | undefined;
  readonly cluster: number | undefined;
  readonly process: number | undefined;
  readonly queuedBytes: number;
  readonly roundTripMs: number | undefined;
  /** Time since the last bytes from the node arrived. Undefined if there is no link in either direction. */
  readonly lastHeardMsAgo: number | undefined;
  /** The reason why the node is unreachable: the last refusal or failure. Cleared when a link is up again. */
  readonly problem: string | undefined;
}
