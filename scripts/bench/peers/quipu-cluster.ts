/** Quipu for benchmarks: a single server, or a cluster whose nodes can be killed and restarted one by one. */
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import type { ClusterShardStatus, NodeStatus } from "@quipu/cluster";
import { ChildServer, LocalCluster, type LocalClusterOptions } from "@quipu/connectors/local-cluster/local-cluster";
import { freePort } from "@quipu/platform/process/free-port";
import { askRedis, TemporaryDirectory } from "@quipu/processes";
import { slotCount } from "@quipu/routing";
import type { Peer } from "./services.ts";

const wholeTimeoutMs = 60_000;
const lookPauseMs = 50;
/** No more nodes can bootstrap a cluster. The others join it. */
const initialMembersMax = 7;

/** The engine that stores a cluster's log. */
export interface Engine {
  readonly name: "raft" | "multi-paxos" | "etcd" | "zookeeper" | "postgresql";
  /** Client ports of the datastore. */
  readonly ports?: readonly number[];
  readonly schema?: string;
  /** False if the datastore names the nodes. A killed node then starts again without waiting for its name. */
  readonly hasNames?: boolean | undefined;
}

/** The address of these servers for the SDK. */
export function quipuAddress(ports: readonly number[]): string {
  return `quipu://${endpointsOf(ports)}`;
}

function endpointsOf(ports: readonly number[]): string {
  return ports.map((port) => `127.0.0.1:${port}`).join(",");
}

export function datastoreUrlOf({ name, ports = [], schema = "quipu" }: Engine): string {
  // Debian's ZooKeeper is a release that can lose data.
  if (name === "zookeeper") return `zookeeper://${endpointsOf(ports)}?allow-data-loss=true`;
  if (name !== "postgresql") return `${name}://${endpointsOf(ports)}`;
  return `postgres://postgres@${endpointsOf(ports)}/postgres?schema=${schema}`;
}

/** The program of the nodes, and its environment. */
export type Launch = Pick<LocalClusterOptions, "environment"> & { readonly program?: readonly [string] };

/** Prepares the server of a node that joins the cluster. */
type PrepareJoiner = (name: string) => Promise<ChildServer>;

/** Starts a cluster, or a server without peers if `nodes` is 1. `settings` are further arguments for each node. */
export async function startCluster(
  nodes = 3,
  engine?: Engine,
  shards = 1,
  settings: readonly string[] = [],
  launch: Launch = {},
): Promise<QuipuCluster> {
  const directory = new TemporaryDirectory("bench");
  const extraArguments = [
    ...(engine === undefined
      ? []
      : engine.ports
        ? ["--datastore", datastoreUrlOf(engine), "--init"]
        : ["--engine", engine.name]),
    ...(shards === 1 ? [] : ["--shards", String(shards)]),
    ...[...settings, "--log-level", "warn"],
  ];
  const servers = new Map<string, ChildServer>();
  const prepareServer = (name: string, own: readonly string[]): Promise<ChildServer> =>
    ChildServer.prepare({
      ...launch,
      dataDirectory: path.join(directory.path, name),
      startTimeoutMs: wholeTimeoutMs,
      extraArguments: [...extraArguments, ...own],
    });
  let prepareJoiner: PrepareJoiner = () => Promise.reject(new Error("a server without peers takes no further nodes"));
  if (engine?.ports !== undefined) {
    prepareJoiner = async (name) =>
      prepareServer(name, [
        "--peer-port",
        String(await freePort()),
        ...(engine.hasNames === false ? [] : ["--name", name]),
      ]);
  } else if (nodes === 1) {
    servers.set("n1", await prepareServer("n1", []));
  } else {
    const cluster = await LocalCluster.prepare({
      ...launch,
      directory: directory.path,
      nodes: Math.min(nodes, initialMembersMax),
      startTimeoutMs: wholeTimeoutMs,
      extraArguments,
    });
    for (const { name, server } of cluster.nodes) servers.set(name, server);
    prepareJoiner = async () => (await cluster.prepareJoiner()).server;
  }
  const on = engine === undefined ? "" : ` on ${engine.name}`;
  const name = nodes === 1 ? `Quipu, a single process${on}` : `Quipu, ${nodes} nodes${on}`;
  const cluster = new QuipuCluster(name, directory, servers, prepareJoiner);
  try {
    // Start them together: a cluster is bootstrapped only when all its listed nodes run.
    await Promise.all([...servers.values()].map((server) => server.restart()));
    await cluster.addNodes(nodes - servers.size);
    await cluster.untilWhole();
  } catch (error) {
    await cluster.stop();
    throw error;
  }
  return cluster;
}

export class QuipuCluster implements Peer {
  readonly name: string;
  readonly #directory: TemporaryDirectory;
  readonly #servers: Map<string, ChildServer>;
  readonly #prepareJoiner: PrepareJoiner;

  constructor(
    name: string,
    directory: TemporaryDirectory,
    servers: ReadonlyMap<string, ChildServer>,
    prepareJoiner: PrepareJoiner,
  ) {
    this.name = name;
    this.#directory = directory;
    this.#servers = new Map(servers);
    this.#prepareJoiner = prepareJoiner;
  }

  get ports(): readonly number[] {
    return [...this.#servers.values()].map(({ respPort }) => respPort);
  }

  get httpUrls(): readonly string[] {
    return this.#running().map(({ httpUrl }) => httpUrl);
  }

  get names(): readonly string[] {
    return [...this.#servers.keys()];
  }

  port(name: string): number {
    return this.#server(name).respPort;
  }

  pids(): readonly number[] {
    return this.#running().map(({ pid }) => pid ?? 0);
  }

  pid(name: string): number {
    return this.#server(name).pid ?? 0;
  }

  /** Restarts a killed node with its data; resolves when it serves. */
  start(name: string): Promise<void> {
    return this.#server(name).restart();
  }

  async kill(name: string, signal: "SIGKILL" | "SIGTERM" = "SIGKILL"): Promise<void> {
    await this.#server(name).stop(signal);
  }

  /** Starts further nodes at the same time; resolves when they serve. */
  async addNodes(count: number): Promise<void> {
    const added: ChildServer[] = [];
    while (added.length < count) {
      const name = `n${this.#servers.size + 1}`;
      const server = await this.#prepareJoiner(name);
      this.#servers.set(name, server);
      added.push(server);
    }
    await Promise.all(added.map((server) => server.restart()));
  }

  /** The leader that all running nodes name; undefined while they do not agree. */
  async leader(): Promise<string | undefined> {
    const [leader, ...others] = await Promise.all(this.#running().map(leaderSeenBy));
    return others.every((other) => other === leader) ? leader : undefined;
  }

  async followers(): Promise<readonly string[]> {
    const leader = await this.leader();
    if (leader === undefined) throw new Error("the nodes do not agree on a leader");
    return this.names.filter((name) => name !== leader);
  }

  /**
   * Waits until all nodes run, name the same leader, and answer a linearizable read, for which they need the whole log.
   */
  async untilWhole(): Promise<void> {
    const deadlineMs = performance.now() + wholeTimeoutMs;
    while (!(await this.#isWhole())) {
      if (performance.now() > deadlineMs)
        throw new Error(`${this.name}: not all nodes serve after ${wholeTimeoutMs} ms`);
      await pause(lookPauseMs);
    }
  }

  async transferLeadership(to: string, through: string): Promise<void> {
    await this.#request({ type: "transferLeadership", to }, through);
  }

  /** Switches the log to this engine. */
  async switchEngine({ name }: Engine): Promise<void> {
    const deadlineMs = performance.now() + wholeTimeoutMs;
    for (;;) {
      try {
        await this.#request({ type: "switchEngine", engine: name }, this.names[0] ?? "");
        return;
      } catch (error) {
        // A cluster that was just bootstrapped, or that changes its leader, refuses the switch for a moment.
        if (!/OVERLOADED|NOQUORUM/u.test(String(error)) || performance.now() > deadlineMs) throw error;
        await pause(lookPauseMs);
      }
    }
  }

  /** Moves a shard. Resolves when only the nodes `to` have replicas of it. */
  async moveShard(shard: number, to: readonly string[]): Promise<void> {
    const deadlineMs = performance.now() + wholeTimeoutMs;
    for (;;) {
      try {
        await this.#request({ type: "moveShard", shard, to }, this.names[0] ?? "");
        return;
      } catch (error) {
        // A cluster that was just bootstrapped refuses it for a moment.
        if (performance.now() > deadlineMs) throw error;
        await pause(lookPauseMs);
      }
    }
  }

  /** Splits the slots off the shard. Resolves to the number of the new shard. */
  async splitShard(shard: number, slots: { readonly first: number; readonly last: number }): Promise<number> {
    const { text } = await this.#request({ type: "splitShard", shard, slots: [slots] }, this.names[0] ?? "");
    return Number(/shard (\d+) was created/u.exec(text)?.[1]);
  }

  /** Resolves when `shard` has ended, which may take longer than one request waits. */
  async mergeShards(shard: number, into: number): Promise<void> {
    await this.#request({ type: "mergeShards", shard, into }, this.names[0] ?? "").catch((error: unknown) => {
      if (!String(error).includes("still being merged")) throw error;
    });
    while ((await this.shards()).some(({ merge }) => merge !== null)) await pause(lookPauseMs);
  }

  /**
   * Waits until the planner has placed each shard but the first on `replicas` nodes. The planner then moves and splits
   * nothing more.
   */
  async settle(replicas: number): Promise<void> {
    const deadlineMs = performance.now() + wholeTimeoutMs;
    while (!(await this.#hasSettled(replicas))) {
      if (performance.now() > deadlineMs) throw new Error(`${this.name}: the planner has not placed the shards`);
      await pause(lookPauseMs);
    }
    await this.pausePlanner();
  }

  async pausePlanner(): Promise<void> {
    await this.#request({ type: "planner", isPaused: true }, this.names[0] ?? "");
  }

  /**
   * Divides the only shard, so that each node leads an equal share, whose replicas are on the next nodes. With more
   * nodes than replicas, the first shard keeps one slot, because it is on all of them.
   */
  async giveEachNodeAShard(replicas = 3): Promise<void> {
    const { names } = this;
    await this.pausePlanner();
    const start = (share: number): number => Math.max(1, Math.round((share * slotCount) / names.length));
    const moves: Promise<void>[] = [];
    for (let share = names.length > replicas ? 0 : 1; share < names.length; share++) {
      const shard = await this.splitShard(0, { first: start(share), last: start(share + 1) - 1 });
      const to = Array.from({ length: replicas }, (_, next) => names[(share + next) % names.length] ?? "");
      moves.push(this.moveShard(shard, to));
    }
    await Promise.all(moves);
  }

  async stop(): Promise<void> {
    await Promise.all(this.#running().map((server) => server.stop("SIGKILL")));
    this.#directory.remove();
  }

  /**
   * Sends the request that the command line would, without starting a process that would take a core from the cluster.
   */
  async #request(body: Readonly<Record<string, unknown>>, through: string): Promise<{ readonly text: string }> {
    const response = await fetch(`${this.#server(through).httpUrl}/v1/cluster/requests`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify(body),
    });
    const text = await response.text();
    if (response.status === 503 || text.includes("is already being split")) {
      // The previous step has not finished on all nodes yet.
      await pause(lookPauseMs);
      return await this.#request(body, through);
    }
    if (!response.ok) throw new Error(`${JSON.stringify(body)}: ${response.status} ${text}`);
    return JSON.parse(text) as { readonly text: string };
  }

  #running(): readonly ChildServer[] {
    return [...this.#servers.values()].filter(({ isRunning }) => isRunning);
  }

  async shards(): Promise<readonly ClusterShardStatus[]> {
    const response = await fetch(`${this.httpUrls[0]}/v1/cluster`);
    const { cluster } = (await response.json()) as {
      readonly cluster: { readonly shards: readonly ClusterShardStatus[] };
    };
    return cluster.shards;
  }

  /** Returns the number of records in the logs of all shards. */
  async records(): Promise<number> {
    const positions = new Map<number, number>();
    for (const url of this.httpUrls) {
      const { shards } = (await (await fetch(`${url}/v1/cluster`)).json()) as Pick<NodeStatus, "shards">;
      for (const { shard, appliedPosition } of shards)
        positions.set(shard, Math.max(positions.get(shard) ?? 0, Number(appliedPosition)));
    }
    return [...positions.values()].reduce((sum, each) => sum + each, 0);
  }

  async #hasSettled(replicas: number): Promise<boolean> {
    return (await this.shards()).every(
      (each) => each.shard === 0 || (each.replicas.length === replicas && each.move === null),
    );
  }

  #server(name: string): ChildServer {
    const server = this.#servers.get(name);
    if (server === undefined) throw new Error(`the cluster has no node ${name}`);
    return server;
  }

  async #isWhole(): Promise<boolean> {
    if (this.#running().length < this.#servers.size || (await this.leader()) === undefined) return false;
    const replies = await Promise.all(this.ports.map((port) => askRedis(port, "GET bench:probe").catch(() => "")));
    return replies.every((reply) => reply.startsWith("$"));
  }
}

/** The name of the leader, or of the server itself if it is alone; undefined if it knows none. */
async function leaderSeenBy(server: ChildServer): Promise<string | undefined> {
  try {
    const response = await fetch(`${server.httpUrl}/v1/cluster`, { signal: AbortSignal.timeout(1_000) });
    const { cluster } = (await response.json()) as { readonly cluster: { readonly leader: string | null } | null };
    return cluster === null ? server.url : (cluster.leader ?? undefined);
  } catch {
    return undefined;
  }
}
