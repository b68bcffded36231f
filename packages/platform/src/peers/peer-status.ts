/** The state of the link to another node. */

export interface PeerAddress {
  readonly host: string;
  readonly port: number;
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

export function newTraffic(): Traffic {
  return { bytesSent: 0, bytesReceived: 0, framesSent: 0, framesReceived: 0, framesDropped: 0 };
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
