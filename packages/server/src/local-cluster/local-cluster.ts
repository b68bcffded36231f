/** A cluster of several processes on this machine: `quipu dev`, the demo, tests and benchmarks. */
import path from "node:path";
import { randomBytes } from "node:crypto";
import { existsSync, mkdirSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { freePort } from "@quipu/processes";
import { fetchStatus } from "../api/endpoint.ts";
import type { ClusterStatus, NodeStatus } from "../status/node-status.ts";
import { ChildServer, type ChildServerOptions } from "./child-server.ts";

export interface LocalClusterOptions {
  /** One directory for each node, and the secret, lie below it. */
  readonly directory: string;
  readonly nodes: number;
  /** The first node's ports; the second has them + 10, and so on. Free ones where they are not given. */
  readonly firstPorts?: {
    readonly resp: number;
    readonly http: number;
    readonly peer: number;
    readonly cluster: number;
  };
  readonly extraArguments?: readonly string[];
  /** The first so many found the cluster; the others join when they are added. Default: all found it. */
  readonly initialMembers?: number;
  /** For some node only. */
  readonly argumentsOf?: (name: string) => readonly string[];
  readonly environment?: Readonly<Record<string, string>>;
  /** Instead of the `quipu` command; tests only. */
  readonly program?: ChildServerOptions["program"];
  /** Where each node finds another, if not at its own address: tests put proxies in between. */
  readonly addressSeenBy?: (viewer: string, target: string, port: number) => string;
  readonly startTimeoutMs?: number;
}

export interface LocalNode {
  readonly name: string;
  readonly peerPort: number;
  readonly dataDirectory: string;
  readonly server: ChildServer;
}

/** Between the ports of one node and those of the next. */
const portStep = 10;

export class LocalCluster {
  readonly secretFile: string;
  readonly #options: LocalClusterOptions;
  readonly #nodes: LocalNode[] = [];
  /** Names and ports are not used again. */
  #joined = 0;

  private constructor(options: LocalClusterOptions) {
    this.#options = options;
    this.secretFile = path.join(options.directory, "cluster-secret");
  }

  /** Chooses ports and makes the secret; nothing is started. Nodes that the directory has beyond `nodes` belong to the cluster too. */
  static async prepare(options: LocalClusterOptions): Promise<LocalCluster> {
    mkdirSync(options.directory, { recursive: true });
    const cluster = new LocalCluster(options);
    if (!existsSync(cluster.secretFile)) {
      writeFileSync(cluster.secretFile, `${randomBytes(32).toString("hex")}\n`, { mode: 0o600 });
    }
    const peerPorts = new Map<string, number>();
    for (let index = 0; index < options.nodes; index++) {
      const fixed = options.firstPorts === undefined ? undefined : options.firstPorts.peer + index * portStep;
      peerPorts.set(`n${index + 1}`, fixed ?? (await freePort()));
    }
    for (let index = 0; index < options.nodes; index++) {
      cluster.#nodes.push(await prepareNode(options, cluster.secretFile, listedOthers(options, index, peerPorts)));
    }
    // Those that have joined in an earlier run: shards may be on them alone.
    const numbers = readdirSync(options.directory).map((name) => Number(/^n(\d+)$/.exec(name)?.[1] ?? 0));
    for (const number of numbers.filter((each) => each > options.nodes).toSorted((left, right) => left - right)) {
      cluster.#joined = number - options.nodes - 1;
      await cluster.prepareJoiner();
    }
    return cluster;
  }

  /** The same, and all nodes serve. */
  static async start(options: LocalClusterOptions): Promise<LocalCluster> {
    const cluster = await LocalCluster.prepare(options);
    try {
      await cluster.startAll();
      return cluster;
    } catch (error) {
      cluster.killNow();
      throw error;
    }
  }

  /** Prepares one more node, which joins the others when it is started. */
  async prepareJoiner(): Promise<LocalNode> {
    const index = this.#options.nodes + this.#joined++;
    const { firstPorts } = this.#options;
    const peerPort = firstPorts === undefined ? await freePort() : firstPorts.peer + index * portStep;
    const singleNode = this.#nodes.flatMap((node) => ["--join", `127.0.0.1:${node.peerPort}`]);
    const node = await prepareNode(this.#options, this.secretFile, {
      name: `n${index + 1}`,
      index,
      peerPort,
      singleNode,
    });
    this.#nodes.push(node);
    return node;
  }

  /** Ends the process of a node that the cluster does not need any more, and deletes its data. */
  async discard(node: LocalNode): Promise<void> {
    this.#nodes.splice(this.#nodes.indexOf(node), 1);
    if (node.server.isRunning) await node.server.stop("SIGTERM");
    rmSync(node.dataDirectory, { recursive: true, force: true });
  }

  get nodes(): readonly LocalNode[] {
    return this.#nodes;
  }

  node(name: string): LocalNode {
    const node = this.#nodes.find((each) => each.name === name);
    if (node === undefined) throw new Error(`the cluster has no node ${name}`);
    return node;
  }

  /** For the SDK: every node's door. */
  get url(): string {
    return `quipu://${this.#nodes.map(({ server }) => `127.0.0.1:${server.respPort}`).join(",")}`;
  }

  async startAll(): Promise<void> {
    await Promise.all(this.#nodes.map(({ server }) => server.restart()));
  }

  /** Starts the initial members. */
  async startInitialMembers(initialMembers: number): Promise<void> {
    await Promise.all(this.#nodes.slice(0, initialMembers).map(({ server }) => server.restart()));
  }

  async stop(signal: "SIGTERM" | "SIGKILL" = "SIGTERM"): Promise<void> {
    const running = this.#nodes.filter(({ server }) => server.isRunning);
    await Promise.all(running.map(({ server }) => server.stop(signal)));
  }

  killNow(): void {
    for (const { server } of this.#nodes) server.killNow();
  }

  /** What the first node that answers says; undefined where none does. */
  async status(from: readonly LocalNode[] = this.#nodes): Promise<NodeStatus | undefined> {
    const answers = from.filter(({ server }) => server.isRunning).map(({ server }) => fetchStatus(server.httpUrl, {}));
    return Promise.any(answers).catch(() => undefined);
  }

  /**
   * The node that leads, as most say: one that was cut off may still say otherwise. Undefined: none, or nobody says so.
   */
  async leader(): Promise<LocalNode | undefined> {
    const statuses = await Promise.all(this.#nodes.map((node) => this.status([node])));
    const votes = new Map<string, number>();
    for (const status of statuses) {
      const name = status?.cluster?.leader;
      if (name !== null && name !== undefined) votes.set(name, (votes.get(name) ?? 0) + 1);
    }
    const [best] = [...votes].toSorted(([, left], [, right]) => right - left);
    return best === undefined ? undefined : this.node(best[0]);
  }
}

/** Every node votes, is ready, and has come to within `lagMax` of the furthest. */
export function isWhole(cluster: ClusterStatus, nodes: number, lagMax = 1000): boolean {
  const whole = cluster.nodes.filter(
    ({ standing, isReady, lag }) => standing === "voter" && isReady && lag !== null && lag <= lagMax,
  );
  return cluster.leader !== null && whole.length === nodes;
}

interface Place {
  readonly name: string;
  /** Of all nodes that the cluster ever had. */
  readonly index: number;
  readonly peerPort: number;
  /** Arguments that say where the others are. */
  readonly singleNode: readonly string[];
}

/** Of a node that knows from the start who belongs to the cluster. */
function listedOthers(options: LocalClusterOptions, index: number, peerPorts: ReadonlyMap<string, number>): Place {
  const [name, peerPort] = [...peerPorts][index] as [string, number];
  // Who joins later is named by nobody who was there before.
  const known = [...peerPorts].slice(0, Math.max(options.initialMembers ?? options.nodes, index + 1));
  const seen = known.map(
    ([target, port]) => `${target}=${options.addressSeenBy?.(name, target, port) ?? `127.0.0.1:${port}`}`,
  );
  return { name, index, peerPort, singleNode: ["--cluster-peers", seen.join(",")] };
}

async function prepareNode(
  options: LocalClusterOptions,
  secretFile: string,
  { name, index, peerPort, singleNode }: Place,
): Promise<LocalNode> {
  const { directory, firstPorts, environment, program, startTimeoutMs } = options;
  const dataDirectory = path.join(directory, name);
  const server: ChildServerOptions = {
    dataDirectory,
    ...(firstPorts === undefined
      ? {}
      : {
          respPort: firstPorts.resp + index * portStep,
          httpPort: firstPorts.http + index * portStep,
          clusterPort: firstPorts.cluster + index * portStep,
        }),
    extraArguments: [
      ...["--name", name, "--cluster-secret-file", secretFile, "--peer-port", String(peerPort)],
      ...singleNode,
      ...(options.extraArguments ?? []),
      ...(options.argumentsOf?.(name) ?? []),
    ],
    ...(environment === undefined ? {} : { environment }),
    ...(program === undefined ? {} : { program }),
    ...(startTimeoutMs === undefined ? {} : { startTimeoutMs }),
  };
  return { name, peerPort, dataDirectory, server: await ChildServer.prepare(server) };
}
