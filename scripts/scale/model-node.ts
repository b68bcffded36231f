/**
 * Models the path of a write through the nodes of a cluster, as packages/shard and packages/log implement it. Commands
 * are batched while a record of their node and shard is in progress, and a busy node submits records together. The
 * leader sends a record before it syncs, and a majority has it on disk before any caller is answered.
 */
import type { ScaleCosts } from "./costs.ts";
import { type Machine, ModelProcess, type Turn } from "./machine.ts";

/** Nodes that have a replica, the leader first. */
export type Replicas = readonly number[];

export interface ModelCaller {
  /** Called when the reply arrives. */
  answered(): void;
}

interface ModelRecord {
  readonly shard: number;
  readonly replicas: Replicas;
  readonly origin: number;
  readonly callers: readonly ModelCaller[];
  /** The number of voters that have the record on disk. */
  stored: number;
}

type PeerMessage = readonly [kind: "propose" | "append" | "stored" | "committed", record: ModelRecord];

interface WaitingShard {
  callers: ModelCaller[];
  /** The number of records without an outcome. */
  inProgress: number;
}

export interface ClusterSurroundings {
  readonly costs: ScaleCosts;
  readonly replicasOf: (shard: number) => Replicas;
  readonly nodeOf: (node: number) => ModelNode;
  /** Delivers a message to another machine, or to another process of this one. */
  readonly carry: (arrive: () => void) => void;
  /** The share of its core that a node's heartbeats and reports leave free. */
  readonly freeShare: number;
}

/**
 * The maximum of records in progress, as in packages/shard (limits.ts): two on a single node or a forwarding node,
 * otherwise one.
 */
const inProgressMax = { alone: 2, replica: 1, forwarding: 2 };
/** `votersMax` of packages/log. Further replicas are learners, and do not count for the majority. */
const votersMax = 5;
/**
 * The group commit, as in packages/shard (group-commit.ts): with `siblingsMin` records in progress, the next ones wait
 * `delayTurns` turns for each other.
 */
const groupCommit = { siblingsMin: 4, delayTurns: 6 };

export class ModelNode extends ModelProcess {
  readonly #node: number;
  readonly #around: ClusterSurroundings;
  /** The number of records built on this node so far. */
  records = 0;
  #commands: (readonly [shard: number, caller: ModelCaller])[] = [];
  #packets: (readonly PeerMessage[])[] = [];
  /** The waiting commands of this node's clients, by shard. */
  readonly #waiting: Map<number, WaitingShard> = new Map();
  /** Shards whose next record may be due. */
  readonly #due: Set<number> = new Set();
  /** Shards that wait for the group commit, and the turns until then. */
  readonly #gathered: Set<number> = new Set();
  #turnsLeft = 0;
  /**
   * The number of records without an outcome, of all shards with a replica here. Remote shards take no part in the
   * group commit.
   */
  #inProgress = 0;
  /** Processor time of the present turn. */
  #spentUs = 0;
  /** The callers whose replies leave with the current turn. */
  #answered: ModelCaller[] = [];
  #outbox: Map<number, PeerMessage[]> = new Map();
  /**
   * The records written in the current turn. After the sync, the leader counts its own copy, and followers report
   * theirs.
   */
  #written: ModelRecord[] = [];

  constructor(node: number, machine: Machine, around: ClusterSurroundings) {
    super(machine);
    this.#node = node;
    this.#around = around;
  }

  command(shard: number, caller: ModelCaller): void {
    this.#commands.push([shard, caller]);
    this.wake();
  }

  protected override get hasWork(): boolean {
    return this.#commands.length + this.#packets.length + this.#due.size + this.#gathered.size > 0;
  }

  protected override turn(): Turn {
    const { costs, freeShare } = this.#around;
    const [packets, commands] = [this.#packets, this.#commands];
    [this.#packets, this.#commands] = [[], []];
    for (const packet of packets) {
      this.#spentUs += costs.packetUs / 2;
      for (const [kind, record] of packet) this.#onMessage(kind, record);
    }
    for (const [shard, caller] of commands) {
      this.#spentUs += costs.commandUs;
      this.#waitingFor(shard).callers.push(caller);
      this.#schedule(shard);
    }
    if (this.#gathered.size > 0) this.#gather();
    for (const shard of this.#due) this.#submit(shard);
    this.#due.clear();
    const send = this.#flush();
    const written = this.#written;
    this.#written = [];
    const cpuUs = this.#spentUs / freeShare;
    this.#spentUs = 0;
    if (written.length === 0) return { cpuUs, send, sync: undefined };
    const sync = { cpuUs: costs.syncUs / freeShare, diskUs: costs.diskUs, send: () => this.#synced(written) };
    return { cpuUs, send, sync };
  }

  #schedule(shard: number): void {
    if (this.#due.has(shard) || this.#gathered.has(shard)) return;
    const isRemote = !this.#around.replicasOf(shard).includes(this.#node);
    if (isRemote || this.#inProgress < groupCommit.siblingsMin) return void this.#due.add(shard);
    if (this.#gathered.size === 0) this.#turnsLeft = groupCommit.delayTurns;
    this.#gathered.add(shard);
  }

  /** Spends one turn waiting for the group commit. */
  #gather(): void {
    this.#spentUs += this.#around.costs.turnUs;
    this.#turnsLeft -= 1;
    if (this.#turnsLeft > 0) return;
    for (const shard of this.#gathered) this.#due.add(shard);
    this.#gathered.clear();
  }

  #synced(written: readonly ModelRecord[]): void {
    for (const record of written) {
      if (record.replicas[0] === this.#node) this.#stored(record);
      else this.#post(record.replicas[0] as number, "stored", record);
    }
    // The packets are paid for with the next turn.
    this.#flush()();
  }

  #onMessage(kind: PeerMessage[0], record: ModelRecord): void {
    switch (kind) {
      case "propose":
        if (!record.replicas.includes(record.origin)) this.#spentUs += this.#around.costs.forwardingServiceUs;
        return this.#lead(record);
      case "append":
        return this.#write(record);
      case "stored":
        return this.#stored(record);
      case "committed":
        return this.#finish(record);
    }
  }

  /** Submits the shard's next record, if there are commands and not too many records are in progress. */
  #submit(shard: number): void {
    const waiting = this.#waitingFor(shard);
    const replicas = this.#around.replicasOf(shard);
    const kind = replicas.length === 1 ? "alone" : replicas.includes(this.#node) ? "replica" : "forwarding";
    if (waiting.callers.length === 0 || waiting.inProgress >= inProgressMax[kind]) return;
    const record = { shard, replicas, origin: this.#node, callers: waiting.callers, stored: 0 };
    waiting.callers = [];
    waiting.inProgress += 1;
    if (kind !== "forwarding") this.#inProgress += 1;
    this.records += 1;
    this.#spentUs += this.#around.costs.recordUs;
    const leader = replicas[0] as number;
    if (leader === this.#node) this.#lead(record);
    else this.#post(leader, "propose", record);
  }

  #lead(record: ModelRecord): void {
    const followers = record.replicas.slice(1);
    this.#spentUs += followers.length * this.#around.costs.followerUs;
    for (const follower of followers) this.#post(follower, "append", record);
    this.#write(record);
  }

  #write(record: ModelRecord): void {
    const { aloneUs, replicaUs, copyUs } = this.#around.costs;
    this.#spentUs += record.replicas.length === 1 ? aloneUs : replicaUs;
    if (record.origin !== this.#node) this.#spentUs += copyUs * record.callers.length;
    this.#written.push(record);
  }

  /** Counts one more voter that has the record on disk. */
  #stored(record: ModelRecord): void {
    record.stored += 1;
    const voters = Math.min(votersMax, record.replicas.length);
    if (record.stored !== Math.floor(voters / 2) + 1) return;
    if (record.origin === this.#node) this.#finish(record);
    else this.#post(record.origin, "committed", record);
  }

  #finish({ shard, callers, replicas }: ModelRecord): void {
    this.#waitingFor(shard).inProgress -= 1;
    if (replicas.includes(this.#node)) this.#inProgress -= 1;
    if (replicas.length === 1) this.#due.add(shard);
    else this.#schedule(shard);
    this.#answered.push(...callers);
  }

  #waitingFor(shard: number): WaitingShard {
    let waiting = this.#waiting.get(shard);
    if (waiting === undefined) this.#waiting.set(shard, (waiting = { callers: [], inProgress: 0 }));
    return waiting;
  }

  #post(to: number, kind: PeerMessage[0], record: ModelRecord): void {
    const messages = this.#outbox.get(to);
    if (messages === undefined) this.#outbox.set(to, [[kind, record]]);
    else messages.push([kind, record]);
  }

  /** Takes the replies and messages that leave together, and returns a function that sends them. */
  #flush(): () => void {
    const { costs, carry, nodeOf } = this.#around;
    const [answered, outbox] = [this.#answered, this.#outbox];
    [this.#answered, this.#outbox] = [[], new Map()];
    this.#spentUs += (outbox.size * costs.packetUs) / 2;
    return () => {
      for (const caller of answered) carry(() => caller.answered());
      for (const [to, messages] of outbox) carry(() => nodeOf(to).#arrive(messages));
    };
  }

  #arrive(messages: readonly PeerMessage[]): void {
    this.#packets.push(messages);
    this.wake();
  }
}
