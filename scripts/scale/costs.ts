/**
 * The costs of the parts of a write, in microseconds. They are measured on real processes as processor time, which does
 * not depend on the machine's other load (see docs/design/scale.md). Only the times of disk and network are elapsed time.
 */
export interface ScaleCosts {
  /** A command at the node that its client uses: read, count, answer. */
  readonly commandUs: number;
  /** A command at each other node with a replica: receive, write, apply. */
  readonly copyUs: number;
  /** A record at the node that builds it: build, hand over, find its callers again. */
  readonly recordUs: number;
  /** A record at a single node: write it to the log, apply it. */
  readonly aloneUs: number;
  /** A record at each replica of a cluster: take it, write it to the log, apply it. */
  readonly replicaUs: number;
  /** A record at the leader for each other replica: send it, take the answer. */
  readonly followerUs: number;
  /**
   * A record at a node that appends it for a forwarding node. It includes all the cost of a cluster of four that the
   * other figures do not explain.
   */
  readonly forwardingServiceUs: number;
  /** A packet between two nodes, half of it at each. Messages that leave in one turn share it. */
  readonly packetUs: number;
  /** A turn of the event loop in which records wait for the group commit. */
  readonly turnUs: number;
  /** A sync of the write-ahead log, processor time. */
  readonly syncUs: number;
  /** The time for which the event loop waits for the disk, and leaves the core to others. */
  readonly diskUs: number;
  /** The one-way latency between two machines. Between processes of one machine it is part of `packetUs`. */
  readonly networkUs: number;
  /** The load generator, for each command. */
  readonly clientUs: number;
}

/** The costs of a node's background work, in microseconds. */
export interface BackgroundCosts {
  /** One second of a group that is not quiesced. */
  readonly groupUs: number;
  /** A report that is received: a constant part, and one for each shard of the cluster. */
  readonly reportUs: number;
  readonly reportShardUs: number;
}

/** The costs that `npm run bench -- --only scale` printed on the machine of docs/design/scale.md. */
export const scaleCosts: ScaleCosts = {
  commandUs: 26,
  copyUs: 7,
  recordUs: 0,
  aloneUs: 0,
  replicaUs: 32,
  followerUs: 16,
  forwardingServiceUs: 612,
  packetUs: 26,
  turnUs: 5,
  syncUs: 127,
  diskUs: 73,
  networkUs: 100,
  clientUs: 22,
};

export const backgroundCosts: BackgroundCosts = { groupUs: 100, reportUs: 40, reportShardUs: 0.3 };
