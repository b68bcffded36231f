/** A cluster of several shards whose replicas are on some of its nodes, in memory. */
import type { Placement } from "@quipu/cluster";
import { membersOf, nodeOf } from "@quipu/consensus";
import { keySlot } from "@quipu/routing";
import { RecordingCaller } from "@quipu/shard/testing";
import { invariant } from "@quipu/core";
import { TestCluster } from "./test-cluster.ts";

const settings = {
  wal: { segmentBytes: 512 * 1024, frameBytesMax: 64 * 1024, groupsMax: 24 },
  raft: { followerPinBytesMax: 0 },
  snapshots: { chunkBytes: 64, windowChunks: 3, chunkTimeoutMs: 100, peerTimeoutMs: 1_000 },
  checkpoints: { intervalMs: 60_000 },
};

export class PlacedCluster extends TestCluster {
  constructor(
    nodes: number,
    options: ConstructorParameters<typeof TestCluster>[1] = {},
    initialMembers: number = nodes,
  ) {
    super(nodes, { shards: 3, settings, ...options }, initialMembers);
  }

  /** Returns the first key of the form `prefix number` that belongs to the shard. */
  keyOf(shard: number, prefix = "key"): string {
    for (let number = 0; ; number++) {
      const key = `${prefix} ${number}`;
      if (this.shardOf(key) === shard) return key;
    }
  }

  shardOf(key: string): number {
    const up = this.hosts.find(({ node }) => node?.openShards !== undefined);
    return up?.up.shards.map.shardOf(keySlot(new TextEncoder().encode(key))) ?? 0;
  }

  /** Adds 1 to a key through the request handler that node `number` has for the key's shard. */
  async count(number: number, key: string): Promise<string> {
    const caller = new RecordingCaller();
    const bytes = new TextEncoder().encode(key);
    this.host(number)
      .up.shards.handler(this.shardOf(key))
      .submit(caller, 1, { type: "add", database: 0, bytes, start: 0, end: bytes.length, delta: 1 });
    await this.until(() => caller.replies.length > 0);
    return caller.replies[0] as string;
  }

  /** Changes the placement of a shard through node `through`, as an operator does. */
  async place(shard: number, nodes: readonly number[], through = 1): Promise<void> {
    const move = { type: "moveShard", shard, nodes, reason: "test", nowMs: 1 } as const;
    await this.result(this.host(through).up.topology?.change(move));
  }

  placement(shard: number, number = 1): Placement {
    return this.host(number).up.placementOf(shard);
  }

  /** Returns the nodes whose replica of the shard serves clients. */
  serving(shard: number): readonly number[] {
    const isServing = ({ node }: (typeof this.hosts)[number]): boolean =>
      node?.openShards?.hasReplica(shard) === true && node.openShards.find(shard)?.isServing === true;
    return this.hosts.filter(isServing).map(({ number }) => number);
  }

  /** Returns the nodes with any data of the shard on their disks: groups in the log, or a state in the store. */
  remains(shard: number): readonly number[] {
    const ofShard = (group: number): boolean => group > 1 && Math.floor(group / 2 ** 21) === shard;
    return this.hosts
      .filter(({ node }) => node?.openShards?.find(shard) !== undefined || node?.groupsMade.some(ofShard) === true)
      .map(({ number }) => number);
  }

  /** Waits until the shard's replicas are on `nodes` and nowhere else. */
  async untilMoved(shard: number, nodes: readonly number[]): Promise<void> {
    const isThere = (found: readonly number[]): boolean => found.join() === nodes.toSorted((a, b) => a - b).join();
    await this.until(() => isThere(this.serving(shard)) && isThere(this.remains(shard)));
    this.allFine();
  }

  allFine(): void {
    for (const { fatal } of this.hosts)
      invariant(fatal.length === 0, `a node has failed: ${fatal.map(String).join("; ")}`);
  }

  /** Returns the nodes that vote in a log, and those that only follow it, as node `number` knows them. */
  members(log: number | "metadata", number = 1): { voters: readonly number[]; all: readonly number[] } {
    const configuration = this.#groupOf(log, number)?.configuration;
    const [voters, all] = configuration === undefined ? [[], []] : [configuration.voters, membersOf(configuration)];
    return { voters: voters.map(nodeOf).toSorted((a, b) => a - b), all: all.map(nodeOf).toSorted((a, b) => a - b) };
  }

  leads(log: number | "metadata", number: number): boolean {
    return this.#groupOf(log, number)?.leadership.role === "leader";
  }

  /** Makes a voter the leader of a log, as an election might. */
  async elect(log: number | "metadata", number: number): Promise<void> {
    for (let attempt = 0; attempt < 20 && !this.leads(log, number); attempt++) {
      this.#groupOf(log, number)?.transferLeadership(this.host(number).up.member);
      await this.run(50);
    }
    await this.until(() => this.leads(log, number), 1_000);
  }

  #groupOf(log: number | "metadata", number: number) {
    const { node } = this.host(number);
    return log === "metadata" ? node?.metadataGroup : node?.openShards && node.logOf(log).group;
  }
}
