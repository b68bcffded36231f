/** The links between the nodes of a cluster. */
import type { PeerAddress } from "./nodes.ts";
import type { Network } from "./ports.ts";

/** This node's current identity, which it sends at the start of every link. */
export interface PeerSelf {
  /** `[A-Za-z0-9][A-Za-z0-9._-]{0,62}` */
  readonly name: string;
  /** The id of the cluster, or 0 if the node is not in one yet. */
  readonly cluster: number;
  /** The number of the node, or 0 if it has none yet. */
  readonly node: number;
  /** Tells this process from others with the same name and number. If absent, the links draw one. */
  readonly process?: number | undefined;
}

/** Traffic with one node since this process started, including handshakes and pings. */
export interface Traffic {
  bytesSent: number;
  bytesReceived: number;
  /** Frames dropped because too many bytes were waiting. */
  framesDropped: number;
}

export interface PeerStatus extends Readonly<Traffic> {
  readonly name: string;
  readonly address: PeerAddress;
  /** True while this node's link to it is up. */
  readonly reachable: boolean;
  /** The number that the node sent last; undefined if it never connected. */
  readonly node: number | undefined;
  readonly queuedBytes: number;
  readonly roundTripMs: number | undefined;
  /** True if no frames are sent to the node. Its round trip is then measured only a few times a minute. */
  readonly isIdle?: boolean;
  /** The reason why the node is unreachable: the last refusal or failure. Cleared when a link is up again. */
  readonly problem: string | undefined;
  /**
   * Set if a busy machine cannot explain the problem. "refused": the nodes will not link as they are configured.
   * "absent": nothing, or another node, is at the address.
   */
  readonly problemKind?: "refused" | "absent" | undefined;
}

export interface PeerLinksOptions {
  readonly self: PeerSelf;
  /** Port 0 chooses a free port. */
  readonly listen: PeerAddress;
  /** The other nodes, by name. */
  readonly peers: ReadonlyMap<string, PeerAddress>;
  /** Called with a JSON value of at most 16 KiB from a connected node. Must not throw. */
  readonly onControl: (from: string, message: unknown) => void;
  /** Called when this node's link to another node goes up or down. */
  readonly onReachable?: (name: string, isReachable: boolean) => void;
  /**
   * Returns why a node with this identity is refused, or undefined. Without this function, only nodes in `peers` are
   * accepted.
   */
  readonly admit?: (hello: PeerSelf) => string | undefined;
  /** Returns true if this node or the named one is just starting or stopping, so that a missing link is no problem. */
  readonly isInTransit?: (name: string) => boolean;
  /**
   * True if the names in `peers` only stand for addresses, at which any node may answer. Used by a node that joins a
   * cluster.
   */
  readonly acceptsAnyName?: boolean;
}

/** The port through which a node reaches the other nodes: with frames by member id, and with control messages by name. */
export interface PeerLinks {
  readonly network: Network;
  /** Returns the state of the link to each peer. */
  peers(): readonly PeerStatus[];
  /** Changes this node's identity, and tells the other nodes. */
  setSelf(self: PeerSelf): void;
  /** Connects to exactly these nodes, by name. */
  setPeers(peers: ReadonlyMap<string, PeerAddress>): void;
  /** Sends a result of `encodeControl`, which may be lost. A link in either direction suffices. */
  sendControl(name: string, payload: Uint8Array): void;
  /** Returns the host from which a node has connected to this one, or undefined if it is not connected. */
  hostOf(name: string): string | undefined;
  close(): Promise<void>;
}
