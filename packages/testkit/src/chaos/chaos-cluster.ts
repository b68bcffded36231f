/**
 * A cluster of real processes in which a test can cause faults. Each node runs `fault-node.ts`, and the other nodes
 * reach it through a proxy.
 */
import { rmSync } from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";
import type { ClusterStatus, NodeStatus } from "@quipu/cluster";
import { ChildServer, isWhole, LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { freePort, type Postgres } from "@quipu/processes";
import type { FaultCommand } from "../fault-node.ts";
import { PeerProxy } from "./peer-proxy.ts";

/**
 * The same relative path works from `src/chaos` and `dist/chaos`. The node itself always runs the built code.
 */
const faultNode = fileURLToPath(new URL("../../dist/fault-node.js", import.meta.url));

/** Timeout for a node's start and a cluster's recovery; far more than they take, even on a busy machine. */
const timeoutMs = 90_000;
const pollMs = 50;

export interface ChaosClusterOptions {
  /** The datastore of the cluster; the caller stops it. By default, the cluster has an own log. */
  readonly datastore?: Postgres | undefined;
  /** Returns the path of the `quipu` command for an initial member. By default, it runs `fault-node.ts`. */
  readonly commandOf?: (node: string) => string;
  /** Additional environment variables of all nodes. */
  readonly environment?: Readonly<Record<string, string>>;
}

export class ChaosCluster {
  /** The datastore of the cluster. Undefined if it has an own log. */
  readonly datastore: Postgres | undefined;
  readonly #cluster: LocalCluster;
  readonly #directory: string;
  readonly #proxies: ReadonlyMap<string, PeerProxy>;
  /** Additional nodes that are not initial members. */
  readonly #addedNodes = new Map<string, LocalNode>();
  /** Nodes that the test stops or kills itself. */
  readonly #doomed = new Set<string>();
  /** Unexpected events: processes that ended by themselves. */
  readonly surprises: string[] = [];

  private constructor(
    cluster: LocalCluster,
    directory: string,
    proxies: ReadonlyMap<string, PeerProxy>,
    datastore: Postgres | undefined,
  ) {
    this.datastore = datastore;
    this.#cluster = cluster;
    this.#directory = directory;
    this.#proxies = proxies;
  }

  /** Address of the added node's proxy, for the other nodes. */
  addedNodeAddress: { readonly host: string; readonly port: number } = { host: "127.0.0.1", port: 0 };

  /** False if the nodes run an installed `quipu` command, in which disks and clocks cannot fail. */
  #runsFaultNodes = true;

  static async start(directory: string, nodes: number, options: ChaosClusterOptions = {}): Promise<ChaosCluster> {
    const { datastore, commandOf, environment = {} } = options;
    const ports = new Map<string, number>();
    // One more than the initial members, for the added node.
    for (let index = 1; index <= nodes + 1; index++) ports.set(`n${index}`, await freePort());
    const peerPorts = new Map<string, number>();
    const cluster = await LocalCluster.prepare({
      directory,
      nodes,
      program: commandOf === undefined ? [process.execPath, faultNode] : (name) => [commandOf(name)],
      environment,
      startTimeoutMs: timeoutMs,
      ...(datastore === undefined ? {} : { datastore: datastore.endpoints[0] as string }),
      extraArguments: ["--checkpoint-seconds", "1", ...(datastore === undefined ? [] : ["--shards", "3"])],
      addressSeenBy: (_viewer, target, port) => {
        peerPorts.set(target, port);
        return `127.0.0.1:${ports.get(target) as number}`;
      },
    });
    peerPorts.set(`n${nodes + 1}`, await freePort());
    const proxies = new Map<string, PeerProxy>();
    for (const [name, port] of peerPorts) {
      proxies.set(name, await PeerProxy.start(ports.get(name) as number, port));
    }
    const chaos = new ChaosCluster(cluster, directory, proxies, datastore);
    chaos.#runsFaultNodes = commandOf === undefined;
    await chaos.#prepareAddedNode(`n${nodes + 1}`, ports, peerPorts, environment);
    try {
      await Promise.all(cluster.nodes.map((node) => chaos.restart(node)));
    } catch (error) {
      await chaos.dispose();
      throw error;
    }
    return chaos;
  }

  /** The initial members. Clients connect only to them. */
  get nodes(): readonly LocalNode[] {
    return this.#cluster.nodes;
  }

  /** A node that is not in the cluster until an operator adds it. */
  get addedNode(): LocalNode {
    return [...this.#addedNodes.values()][0] as LocalNode;
  }

  proxyOf(node: LocalNode): PeerProxy {
    return this.#proxies.get(node.name) as PeerProxy;
  }

  leader(): Promise<LocalNode> {
    return this.until("a leader", () => this.#cluster.leader());
  }

  status(node: LocalNode): Promise<NodeStatus | undefined> {
    return this.#cluster.status([node]);
  }

  /** Returns the numbers of all shards, in ascending order. */
  async shards(): Promise<readonly number[]> {
    const statuses = await Promise.all(this.nodes.map((node) => this.status(node)));
    const numbers = statuses.flatMap((status) => status?.shards ?? []).map(({ shard }) => shard);
    return [...new Set(numbers)].toSorted((left, right) => left - right);
  }

  /** Sends a request to the cluster, through any node that accepts it. Repeats it while the cluster has no leader. */
  async ask(request: object): Promise<string> {
    return this.until(JSON.stringify(request), async () => {
      for (const { server } of this.nodes.filter((node) => node.server.isRunning)) {
        const answer = await post(`${server.httpUrl}/v1/cluster/requests`, request);
        if (answer !== undefined) return answer;
      }
      return undefined;
    });
  }

  tell(node: LocalNode, command: FaultCommand): Promise<void> {
    return node.server.tell(command);
  }

  async kill(node: LocalNode): Promise<void> {
    this.#doomed.add(node.name);
    await node.server.stop("SIGKILL");
  }

  async stop(node: LocalNode): Promise<void> {
    this.#doomed.add(node.name);
    const { code, stderr } = await node.server.stop("SIGTERM");
    if (code !== 0) this.surprises.push(`${node.name} ended with ${code} on SIGTERM: ${stderr.slice(-2000)}`);
  }

  /** Runs `makeItEnd`, and waits until the node's process ends. */
  async expectEnd(node: LocalNode, makeItEnd: () => Promise<void>): Promise<void> {
    this.#doomed.add(node.name);
    // The process may end before it answers.
    await makeItEnd().catch(() => undefined);
    await this.until(`the end of ${node.name}`, () => Promise.resolve(node.server.isRunning ? undefined : true));
  }

  async restart(node: LocalNode): Promise<void> {
    this.#doomed.delete(node.name);
    const ready = node.server.restart();
    this.#watch(node);
    await ready;
  }

  wipe(node: LocalNode): void {
    rmSync(node.dataDirectory, { recursive: true, force: true });
  }

  /** Ends all faults: restores links, disks and clocks, resumes paused processes, and restarts stopped ones. */
  async heal(): Promise<void> {
    for (const proxy of this.#proxies.values()) proxy.heal();
    for (const node of this.nodes) {
      if (!node.server.isRunning) continue;
      node.server.signal("SIGCONT");
      if (!this.#runsFaultNodes) continue;
      await this.tell(node, { type: "disk", state: "good" });
      await this.tell(node, { type: "clock", offsetMs: 0, rate: 1 });
    }
    await Promise.all(this.nodes.filter(({ server }) => !server.isRunning).map((node) => this.restart(node)));
  }

  /** Resolves when every initial member reports that all initial members are ready, and voters if they have an own log. */
  async whenWhole(): Promise<void> {
    await this.until("a whole cluster", async () => {
      const statuses = await Promise.all(this.nodes.map((node) => this.status(node)));
      const clusters = statuses.map((status) => status?.cluster ?? undefined);
      return clusters.every((cluster) => cluster !== undefined && this.#isWhole(cluster)) ? true : undefined;
    });
  }

  #isWhole(cluster: ClusterStatus): boolean {
    if (this.datastore === undefined) return isWhole(cluster, this.nodes.length);
    const ready = cluster.nodes.filter(({ isReady, state, isSuspected }) => isReady && !state && !isSuspected);
    return ready.length === this.nodes.length && ready.length === cluster.nodes.length;
  }

  /**
   * Resolves to the state hashes of the shards when all replicas of each have the same hash at the same position. No client
   * may write meanwhile.
   */
  async whenEqual(): Promise<string> {
    let last = "";
    return this.until(
      () => `one state on all nodes: ${last}`,
      async () => {
        const statuses = await Promise.all(this.nodes.map((node) => this.status(node)));
        const replicas = statuses.flatMap((status) => status?.shards ?? []);
        const states = replicas.map((each) => `shard ${each.shard} at ${each.appliedPosition}: ${each.stateHash}`);
        last = states.join(", ");
        const hashes = new Map(replicas.map(({ shard, stateHash }) => [shard, stateHash]));
        const hasAll = this.datastore === undefined ? replicas.length >= this.nodes.length : hashes.size > 0;
        const isKnown = hasAll && !statuses.includes(undefined) && ![...hashes.values()].includes(null);
        return isKnown && new Set(states).size === hashes.size ? [...hashes.values()].join(" ") : undefined;
      },
    );
  }

  async until<Result>(what: string | (() => string), check: () => Promise<Result | undefined>): Promise<Result> {
    const endMs = performance.now() + timeoutMs;
    for (;;) {
      const found = await check();
      if (found !== undefined) return found;
      if (performance.now() > endMs) {
        throw new Error(`waited ${timeoutMs} ms for ${typeof what === "string" ? what : what()}`);
      }
      await new Promise((resolve) => setTimeout(resolve, pollMs));
    }
  }

  async dispose(): Promise<void> {
    for (const node of [...this.nodes, ...this.#addedNodes.values()]) {
      this.#doomed.add(node.name);
      node.server.killNow();
    }
    await Promise.all([...this.#proxies.values()].map((proxy) => proxy.close()));
  }

  #watch(node: LocalNode): void {
    void node.server.exited.then(({ code, signal, stdout, stderr }) => {
      if (this.#doomed.has(node.name)) return;
      // The soak records only the first line.
      const reason = /^quipu: .*/m.exec(stderr)?.[0] ?? "";
      this.surprises.push(
        `${node.name} ended by itself (${signal ?? `code ${code}`}): ${reason}\n${stdout}${stderr.slice(-3000)}`,
      );
    });
  }

  async #prepareAddedNode(
    name: string,
    ports: ReadonlyMap<string, number>,
    peerPorts: ReadonlyMap<string, number>,
    environment: Readonly<Record<string, string>>,
  ): Promise<void> {
    const dataDirectory = path.join(this.#directory, name);
    this.addedNodeAddress = { host: "127.0.0.1", port: ports.get(name) as number };
    const peerPort = peerPorts.get(name) as number;
    const server = await ChildServer.prepare({
      dataDirectory,
      program: [process.execPath, faultNode],
      environment,
      startTimeoutMs: timeoutMs,
      extraArguments: [
        "--name",
        name,
        "--cluster-peers",
        [...ports].map(([each, port]) => `${each}=127.0.0.1:${port}`).join(","),
        "--cluster-secret-file",
        this.#cluster.secretFile,
        "--peer-port",
        String(peerPort),
      ],
    });
    this.#addedNodes.set(name, { name, peerPort, dataDirectory, server });
  }
}

/** Returns undefined if the request should be repeated. Throws if the cluster refuses it permanently. */
async function post(url: string, body: object): Promise<string | undefined> {
  let response: Response;
  try {
    response = await fetch(url, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify(body),
      signal: AbortSignal.timeout(timeoutMs),
    });
  } catch {
    return undefined;
  }
  const document = (await response.json().catch(() => ({}))) as { text?: string; detail?: string };
  if (response.ok) return document.text ?? "";
  if (response.status >= 500) return undefined;
  throw new Error(`the cluster refuses ${JSON.stringify(body)}: ${document.detail ?? response.status}`);
}
