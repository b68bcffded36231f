/** Runs a cluster of several processes on this machine, for `quipu dev`, demos, tests and benchmarks. */
import { randomBytes } from "node:crypto";
import { existsSync, mkdirSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { type ClusterStatus, type NodeStatus, prepareAlone } from "@quipu/cluster";
import { takeDataDirectory } from "@quipu/platform/data-directory/data-directory";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import { nodePorts } from "@quipu/platform/ports/node-ports";
import { freePort } from "@quipu/platform/process/free-port";
import { type Exit, ServerProcess } from "@quipu/platform/process/server-process";
import { fetchStatus } from "quipudb/admin/endpoint";
import { quipuCommand } from "quipudb/quipu-command";

export interface LocalClusterOptions {
  /** The directory that holds the cluster secret and a data directory for each node. */
  readonly directory: string;
  readonly nodes: number;
  /** The URL of the cluster's datastore. Its nodes can be started in any order, and their directories are only caches. */
  readonly datastore?: string;
  /** The ports of the first node. Each further node adds 10. By default, free ports are used. */
  readonly firstPorts?: {
    readonly resp: number;
    readonly http: number;
    readonly peer: number;
    readonly cluster: number;
  };
  readonly extraArguments?: readonly string[];
  /**
   * The number of nodes that bootstrap the cluster. The others join when they are added. By default, all are initial
   * members.
   */
  readonly initialMembers?: number;
  /** Returns extra arguments for one node. */
  readonly argumentsOf?: (name: string) => readonly string[];
  readonly environment?: Readonly<Record<string, string>>;
  /** A program to run instead of the `quipu` command, or a function that returns it for each node. Only tests use it. */
  readonly program?: ChildServerOptions["program"] | ((name: string) => ChildServerOptions["program"]);
  /** Returns the address at which `viewer` connects to `target`, so that tests can put proxies in between. */
  readonly addressSeenBy?: (viewer: string, target: string, port: number) => string;
  readonly startTimeoutMs?: number;
}

export interface LocalNode {
  readonly name: string;
  readonly peerPort: number;
  readonly dataDirectory: string;
  readonly server: ChildServer;
}

/** The distance between the ports of consecutive nodes. */
const portStep = 10;

export class LocalCluster {
  readonly secretFile: string;
  readonly #options: LocalClusterOptions;
  readonly #nodes: LocalNode[] = [];
  /** The number of nodes added later. It only grows, so names and ports are not reused. */
  #joined = 0;

  private constructor(options: LocalClusterOptions) {
    this.#options = options;
    this.secretFile = path.join(options.directory, "cluster-secret");
  }

  /**
   * Chooses the ports and creates the secret, but starts nothing. Further nodes that have data in the directory are
   * included too.
   */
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
    // Include nodes that joined in an earlier run, since some shards may be only on them.
    const numbers = readdirSync(options.directory).map((name) => Number(/^n(\d+)$/.exec(name)?.[1] ?? 0));
    const startsAlone = options.datastore === undefined && (options.initialMembers ?? options.nodes) === 1;
    if (startsAlone && numbers.every((each) => each === 0)) await createFirstNode(cluster.node("n1").dataDirectory);
    for (const number of numbers.filter((each) => each > options.nodes).toSorted((left, right) => left - right)) {
      cluster.#joined = number - options.nodes - 1;
      await cluster.prepareJoiner();
    }
    return cluster;
  }

  /** Prepares and starts a cluster. Resolves when all nodes serve. */
  static async start(options: LocalClusterOptions): Promise<LocalCluster> {
    const cluster = await LocalCluster.prepare(options);
    try {
      await cluster.startNodes();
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
    const peerArguments =
      this.#options.datastore === undefined
        ? this.#nodes.flatMap((node) => ["--join", `127.0.0.1:${node.peerPort}`])
        : ["--advertise", "127.0.0.1"];
    const node = await prepareNode(this.#options, this.secretFile, {
      name: `n${index + 1}`,
      index,
      peerPort,
      peerArguments,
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

  /** The SDK address that lists the RESP ports of all nodes. */
  get url(): string {
    return `quipu://${this.#nodes.map(({ server }) => `127.0.0.1:${server.respPort}`).join(",")}`;
  }

  /** Starts the first `count` nodes, by default all. */
  async startNodes(count?: number): Promise<void> {
    await Promise.all(this.#nodes.slice(0, count).map(({ server }) => server.restart()));
  }

  async stop(signal: "SIGTERM" | "SIGKILL" = "SIGTERM"): Promise<void> {
    const running = this.#nodes.filter(({ server }) => server.isRunning);
    await Promise.all(running.map(({ server }) => server.stop(signal)));
  }

  killNow(): void {
    for (const { server } of this.#nodes) server.killNow();
  }

  /** Returns the status from the first node that answers, or undefined if none does. */
  async status(from: readonly LocalNode[] = this.#nodes): Promise<NodeStatus | undefined> {
    const answers = from.filter(({ server }) => server.isRunning).map(({ server }) => fetchStatus(server.httpUrl, {}));
    return Promise.any(answers).catch(() => undefined);
  }

  /**
   * Returns the node that most nodes name as leader, since a node that was cut off may name an old one. Undefined if no
   * node names one.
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

/**
 * Makes an empty data directory that of a new single server. A node that starts on it with a cluster secret serves at
 * once, without `quipu cluster init`, and others can join it.
 */
export async function createFirstNode(dataDirectory: string): Promise<void> {
  const directory = await takeDataDirectory(dataDirectory);
  try {
    const disk = nodePorts(() => undefined).openDisk(directory.path);
    // A failure of the disk also rejects the promise.
    await prepareAlone({ disk, store: directory.store, random: new CryptoRandom(), onFatal: () => undefined });
  } finally {
    await directory.release();
  }
}

/** True if the cluster has a leader and `nodes` ready voters, each at most `lagMax` positions behind. */
export function isWhole(cluster: ClusterStatus, nodes: number, lagMax = 1000): boolean {
  const whole = cluster.nodes.filter(
    ({ membership, isReady, lag }) => membership === "voter" && isReady && lag !== null && lag <= lagMax,
  );
  return cluster.leader !== null && whole.length === nodes;
}

interface Site {
  readonly name: string;
  /** The node's index among all nodes that the cluster ever had. */
  readonly index: number;
  readonly peerPort: number;
  /** The arguments that tell the node where its peers are, or where they find it. */
  readonly peerArguments: readonly string[];
}

/** Returns the settings of a node that is started with --cluster-peers, or in a datastore. */
function listedOthers(options: LocalClusterOptions, index: number, peerPorts: ReadonlyMap<string, number>): Site {
  const [name, peerPort] = [...peerPorts][index] as [string, number];
  // A node that joins later is not in the lists of the earlier ones.
  const known = [...peerPorts].slice(0, Math.max(options.initialMembers ?? options.nodes, index + 1));
  const addressOf = (target: string, port: number): string =>
    options.addressSeenBy?.(name, target, port) ?? `127.0.0.1:${port}`;
  if (options.datastore !== undefined)
    return { name, index, peerPort, peerArguments: ["--advertise", addressOf(name, peerPort)] };
  const seen = known.map(([target, port]) => `${target}=${addressOf(target, port)}`);
  return { name, index, peerPort, peerArguments: ["--cluster-peers", seen.join(",")] };
}

async function prepareNode(
  options: LocalClusterOptions,
  secretFile: string,
  { name, index, peerPort, peerArguments }: Site,
): Promise<LocalNode> {
  const { directory, datastore, firstPorts, startTimeoutMs } = options;
  const program = typeof options.program === "function" ? options.program(name) : options.program;
  // The URL may have a password, which must not be on a command line.
  const environment = { ...options.environment, ...(datastore === undefined ? {} : { QUIPU_DATASTORE: datastore }) };
  const dataDirectory = path.join(directory, name);
  const portOf = (kind: "resp" | "http" | "cluster"): number | undefined =>
    firstPorts && firstPorts[kind] + index * portStep;
  const server: ChildServerOptions = {
    dataDirectory,
    respPort: portOf("resp"),
    httpPort: portOf("http"),
    clusterPort: portOf("cluster"),
    extraArguments: [
      ...["--name", name, "--peer-port", String(peerPort)],
      ...(datastore === undefined ? ["--cluster-secret-file", secretFile] : ["--init"]),
      ...peerArguments,
      ...(options.extraArguments ?? []),
      ...(options.argumentsOf?.(name) ?? []),
    ],
    environment,
    ...(program === undefined ? {} : { program }),
    ...(startTimeoutMs === undefined ? {} : { startTimeoutMs }),
  };
  return { name, peerPort, dataDirectory, server: await ChildServer.prepare(server) };
}

interface ChildServerOptions {
  readonly dataDirectory: string;
  /** The RESP port. Each port defaults to a free one. */
  readonly respPort?: number | undefined;
  readonly httpPort?: number | undefined;
  readonly clusterPort?: number | undefined;
  /** A program to run instead of the `quipu` command, for fault tests. */
  readonly program?: readonly [string, ...(readonly string[])];
  /** The time limit for becoming ready. A node of a cluster is ready only with a majority. */
  readonly startTimeoutMs?: number;
  /** Further arguments of `quipu start`. */
  readonly extraArguments?: readonly string[];
  readonly environment?: Readonly<Record<string, string>>;
}

/**
 * The default start timeout. It is longer than any start with a test's data, but keeps a hung server from hanging the
 * test.
 */
const startTimeoutMsDefault = 30_000;

/** Matches the first line that `quipu start` prints on standard output. */
const readyPattern = /^quipu \S+ is ready: RESP \S+:(\d+), HTTP \S+:(\d+)/m;

/**
 * Runs a Quipu server as a child process, which can be killed and restarted with its data. Local clusters, demos,
 * benchmarks and tests use it.
 */
export class ChildServer {
  readonly #options: ChildServerOptions;
  #process: ServerProcess | undefined;
  readonly respPort: number;
  readonly #httpPort: number;
  /** The port for Redis Cluster clients. */
  readonly clusterPort: number;

  private constructor(options: ChildServerOptions, ...ports: [resp: number, http: number, cluster: number]) {
    this.#options = options;
    [this.respPort, this.#httpPort, this.clusterPort] = ports;
  }

  static async start(options: ChildServerOptions): Promise<ChildServer> {
    const server = await ChildServer.prepare(options);
    await server.restart();
    return server;
  }

  /** Chooses the ports without starting the process. {@link restart} starts it. */
  static async prepare(options: ChildServerOptions): Promise<ChildServer> {
    // Fix the ports now, so that clients find the server again after a restart.
    const { respPort = await freePort(), httpPort = await freePort(), clusterPort = await freePort() } = options;
    return new ChildServer(options, respPort, httpPort, clusterPort);
  }

  get httpUrl(): string {
    return `http://127.0.0.1:${this.#httpPort}`;
  }

  get url(): string {
    return `quipu://127.0.0.1:${this.respPort}`;
  }

  get pid(): number | undefined {
    return this.#process?.pid;
  }

  get isRunning(): boolean {
    return this.#process?.isRunning ?? false;
  }

  /** The most recent lines of the current process' log. */
  get log(): string {
    return this.#started().stderr;
  }

  /** Resolves when the current process has ended, for whatever reason. */
  get exited(): Promise<Exit> {
    return this.#started().exited;
  }

  /** Starts a process with the same data and ports; resolves when it accepts requests. */
  async restart(): Promise<void> {
    const { dataDirectory, extraArguments = [], environment = {}, program = [quipuCommand] } = this.#options;
    const ports = [
      ...["--resp-port", String(this.respPort), "--http-port", String(this.#httpPort)],
      ...["--cluster-port", String(this.clusterPort)],
    ];
    const [command, ...before] = program;
    const server = new ServerProcess({
      name: "quipu start",
      program: command,
      arguments: [...before, "start", "--data", path.resolve(dataDirectory), ...ports, ...extraArguments],
      environment,
      hasChannel: true,
    });
    this.#process = server;
    const timeoutMs = this.#options.startTimeoutMs ?? startTimeoutMsDefault;
    await server.untilReady(() => readyPattern.test(server.stdout), timeoutMs);
  }

  /** Ends the process with `signal`, and waits for its end. */
  stop(signal: "SIGKILL" | "SIGTERM" | "SIGINT"): Promise<Exit> {
    return this.#started().stop(signal);
  }

  /** Sends a signal such as SIGSTOP or SIGCONT, without waiting. */
  signal(signal: NodeJS.Signals): void {
    this.#process?.signal(signal);
  }

  /** Sends a command to a test's {@link ChildServerOptions.program}; resolves when it has answered. */
  tell(command: object): Promise<void> {
    return this.#started().tell(command);
  }

  /** Kills the process without waiting, so that a signal handler can use it to clean up. */
  killNow(): void {
    this.#process?.signal("SIGKILL");
  }

  #started(): ServerProcess {
    if (this.#process === undefined) throw new Error("the server was never started");
    return this.#process;
  }
}
