/** Counts what each node of a test cluster does under an equal load on all nodes (docs/design/scale.md). */
import type { ClusterNode } from "@quipu/cluster";
import { nodeOf } from "@quipu/consensus";
import { type Clock, invariant, type PeerLinks, type PeerLinksOptions, SeededRandom } from "@quipu/core";
import { decodePeerFrame, encodeControl } from "@quipu/protocol";
import { Activity, ControllerMonitor, longRestMs, submit } from "@quipu/shard";
import { SimulatedDisk } from "../disk.ts";
import type { ProcessIncarnation } from "../scheduler.ts";
import { OperatedCluster } from "./operated-cluster.ts";

/** Frames and their bytes count at the sender and at the receiver. Control messages are frames too. */
export const countNames = ["frames", "bytes", "syncs", "timers", "passes"] as const;
export type CountName = (typeof countNames)[number];

/** `leader` sends each addition to its shard's leader, as the SDK does. `any` sends it to a random node. */
export type Routing = "leader" | "any";

/** Events in a second. */
export interface Rate {
  /** The mean over all nodes. */
  readonly mean: number;
  /** The highest of any node. */
  readonly busiest: number;
}

export interface Count extends Rate {
  /** The same by type of frame, file or controller. */
  readonly causes: ReadonlyMap<string, Rate>;
}

/** The additions that each node gets in a second. At so light a load, background work is not lost among them. */
export const additionsPerSecond = 50;
const replicas = 3;
/** Each resting controller makes one pass in this time. */
const windowMs = longRestMs;
/** Long enough for each node to open a stream to each shard that it uses. */
const warmUpMs = 2_000;
/** The rounds for which nodes stay alert after a change. A server's half minute would only take longer to simulate. */
const alertRounds = 4;
const roundMs = 500;
/** The alert rounds, and a few reports that tell everybody. */
const restsWithinMs = 15_000;
/** The first nodes become the voters of the metadata group, so they keep running. */
const voters = 5;
const batchNodes = 7;
const keysPerShard = 16;

const settings = {
  // The first nodes have a group for each shard, until the shards have moved.
  wal: { segmentBytes: 4 * 1024 * 1024, frameBytesMax: 512 * 1024, groupsMax: 256 },
};

/**
 * A cluster with one shard of three replicas for each node, which that node leads. Shard 0, which is on all nodes, gets
 * no additions.
 */
export class CountedCluster extends OperatedCluster {
  /** For each count and cause, the events of each host. Undefined while nothing is counted. */
  #events: Map<CountName, Map<string, number[]>> | undefined;
  readonly #random = new SeededRandom(1);

  constructor(nodes: number) {
    super(nodes, { shards: nodes + 1, settings }, replicas);
    for (const host of this.hosts) {
      host.disk = new SimulatedDisk({
        random: new SeededRandom(host.number),
        complete: (action) => host.complete(action),
        onSync: (path) => {
          this.#add(host.number, "syncs", path.replaceAll(/\d+/g, "N"));
          return undefined;
        },
      });
    }
    this.passes = (from, to, frame) => {
      if (this.#events === undefined) return true;
      const type = typeOfFrame(frame);
      this.#addFrame(from, type, frame.length);
      this.#addFrame(to, type, frame.length);
      return true;
    };
  }

  /**
   * Starts all nodes, moves each shard to its nodes, and waits until their controllers rest.
   *
   * Each running node follows each step of each join and move. To save most of that work, the nodes join in batches, and
   * stop when their shards are in place. They catch up when all start again.
   */
  async form(): Promise<void> {
    const all = this.hosts.map(({ number }) => number);
    await this.startAll();
    // Otherwise each new node would copy every shard.
    await this.#place(all, () => all.slice(0, replicas));

    const replicaHostsOf = (shard: number): readonly number[] =>
      [...all, ...all].slice(shard - 1, shard - 1 + replicas);
    let unplaced = all;
    for (let joined = replicas; unplaced.length > 0;) {
      const batch = all.slice(joined, joined < voters ? voters : joined + batchNodes);
      await this.#join(batch);
      joined += batch.length;
      const placeable = unplaced.filter((shard) => Math.max(...replicaHostsOf(shard)) <= joined);
      await this.#place(placeable, replicaHostsOf);
      unplaced = unplaced.filter((shard) => !placeable.includes(shard));
      const done = placeable.filter((number) => number > voters);
      if (unplaced.length > 0) for (const number of done) this.crash(number);
    }
    await this.result(Promise.all(this.hosts.filter(({ node }) => !node).map(({ number }) => this.start(number))));

    await this.#untilResting();
  }

  /** Also gives each shard its leader. The nodes would do that themselves, but only after several seconds. */
  async #untilResting(): Promise<void> {
    const deadlineMs = this.clock.nowMs + restsWithinMs;
    // Two rounds in a row, because a node notices a change of leader only in its next round.
    for (let restingRounds = 0; restingRounds < 2; await this.run(roundMs)) {
      invariant(this.clock.nowMs < deadlineMs, `the nodes do not rest within ${restsWithinMs} ms`);
      const misplaced = this.hosts.filter(({ number }) => !this.leads(number, number));
      for (const { number, up } of misplaced) up.logOf(number).group?.transferLeadership(up.member);
      const isResting = misplaced.length === 0 && this.hosts.every(({ up }) => up.monitor?.activity.isResting === true);
      restingRounds = isResting ? restingRounds + 1 : 0;
    }
  }

  /** Runs the load, and returns the counts after a warm-up. */
  async measure(routing: Routing): Promise<Record<CountName, Count>> {
    const events = new Map(countNames.map((name) => [name, new Map<string, number[]>()]));
    const replies = await this.#load(routing, warmUpMs);
    this.#events = events;
    const counted = await this.#load(routing, windowMs);
    this.#events = undefined;
    await this.result(Promise.all([...replies, ...counted]));
    this.allFine();
    const counts = [...events].map(([name, causes]) => [name, this.#countOf(causes)]);
    return Object.fromEntries(counts) as Record<CountName, Count>;
  }

  override start(number: number): Promise<void> {
    const monitor = new ControllerMonitor(this.clock, () => undefined, new Activity(alertRounds));
    const healthOf = monitor.healthOf.bind(monitor);
    const counted = new Set<string>();
    monitor.healthOf = (name) => {
      const health = healthOf(name);
      if (counted.has(name)) return health;
      counted.add(name);
      const begin = health.begin.bind(health);
      health.begin = (): void => {
        this.#add(number, "passes", name);
        begin();
      };
      return health;
    };
    this.monitor = monitor;
    return super.start(number);
  }

  protected override clockOf(number: number, incarnation: ProcessIncarnation): Clock {
    const clock = super.clockOf(number, incarnation);
    return {
      ...clock,
      setTimer: (delayMs, callback, kind) => {
        this.#add(number, "timers", kind ?? "other");
        return clock.setTimer(delayMs, callback, kind);
      },
    };
  }

  protected override openLinks(number: number, incarnation: ProcessIncarnation, options: PeerLinksOptions): PeerLinks {
    const onControl = (from: string, message: unknown): void => {
      if (this.#events !== undefined) {
        const type = `control ${(message as { kind: string }).kind}`;
        const bytes = encodeControl(message)?.length ?? 0;
        this.#addFrame(Number(from.slice(1)), type, bytes);
        this.#addFrame(number, type, bytes);
      }
      options.onControl(from, message);
    };
    return super.openLinks(number, incarnation, { ...options, onControl });
  }

  async #join(numbers: readonly number[]): Promise<void> {
    await this.result(Promise.all(numbers.map((number) => this.start(number))));
    // The leader would do this itself, but only for two nodes a second.
    const markServing = async (): Promise<void> => {
      await this.#topology.sync();
      const nodes = numbers.map((number) => this.#nodeOf(number));
      for (const { node, address, labels = [] } of this.#topology.registry?.nodes ?? []) {
        if (!nodes.includes(node)) continue;
        await this.#topology.change({ type: "updateNode", node, from: address, address, labels, hasServed: true });
      }
    };
    await this.result(markServing());
  }

  /** Hosts that join together get their node numbers in any order. */
  #nodeOf(number: number): number {
    return nodeOf(this.host(number).up.member);
  }

  get #topology(): NonNullable<ClusterNode["topology"]> {
    const { topology } = this.host(1).up;
    invariant(topology !== undefined, "node 1 serves");
    return topology;
  }

  async #place(shards: readonly number[], hostsOf: (shard: number) => readonly number[]): Promise<void> {
    const move = async (): Promise<void> => {
      for (const shard of shards) {
        const nodes = hostsOf(shard).map((number) => this.#nodeOf(number));
        await this.#topology.change({ type: "moveShard", shard, nodes, reason: "test", nowMs: 1 });
      }
    };
    await this.result(move());
    await this.until(() => shards.every((shard) => this.placement(shard).phase === "placed"));
  }

  /** Submits additions at random times for `durationMs`, and returns their replies. */
  async #load(routing: Routing, durationMs: number): Promise<readonly Promise<void>[]> {
    const nodes = this.hosts.length;
    const keys = this.hosts.map(({ number }) =>
      Array.from({ length: keysPerShard }, (_, at) => new TextEncoder().encode(this.keyOf(number, `counter ${at}`))),
    );
    const add = async (shard: number): Promise<void> => {
      const through = routing === "leader" ? shard : 1 + this.#random.below(nodes);
      const key = keys[shard - 1]?.[this.#random.below(keysPerShard)] as Uint8Array;
      const handler = this.host(through).up.shards.handler(shard);
      const { outcome } = await submit(handler, { type: "add", database: 0, key, delta: 1 });
      invariant(outcome.type !== "error", `an addition to shard ${shard} has failed`);
    };
    const replies: Promise<void>[] = [];
    for (let ms = 0; ms < durationMs; ms++) {
      for (let shard = 1; shard <= nodes; shard++)
        if (this.#random.below(1_000) < additionsPerSecond) replies.push(add(shard));
      this.clock.advance(1);
      await this.clock.settle();
    }
    return replies;
  }

  #addFrame(number: number, type: string, bytes: number): void {
    this.#add(number, "frames", type);
    this.#add(number, "bytes", type, bytes);
  }

  #add(number: number, name: CountName, cause: string, amount = 1): void {
    const causes = this.#events?.get(name);
    if (causes === undefined) return;
    const byHost = causes.get(cause) ?? this.hosts.map(() => 0);
    causes.set(cause, byHost);
    byHost[number - 1] = (byHost[number - 1] ?? 0) + amount;
  }

  #countOf(causes: ReadonlyMap<string, readonly number[]>): Count {
    const totals = this.hosts.map((_, at) => sum([...causes.values()].map((byHost) => byHost[at] ?? 0)));
    return { ...rateOf(totals), causes: new Map([...causes].map(([cause, byHost]) => [cause, rateOf(byHost)])) };
  }
}

function rateOf(byHost: readonly number[]): Rate {
  const seconds = windowMs / 1_000;
  return { mean: sum(byHost) / byHost.length / seconds, busiest: Math.max(...byHost) / seconds };
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, each) => total + each, 0);
}

function typeOfFrame(frame: Uint8Array): string {
  const message = decodePeerFrame(frame)?.message;
  invariant(message !== undefined, "a node has sent an invalid frame");
  if (message.type !== "raft") return message.type;
  // The metadata group and the first group of shard 0 have all nodes as members.
  return `raft ${message.message.type}${message.group < 2 ** 21 ? " on all nodes" : ""}`;
}
