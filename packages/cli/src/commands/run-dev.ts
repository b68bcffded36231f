/** Runs `quipu dev`: starts the nodes, shows their state, restarts nodes that die, and stops all nodes at the end. */
import type { ClusterRequest, ClusterStatus } from "@quipu/cluster";
import { LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { type NodeProvider, Provisioner } from "@quipu/connectors/provisioner/provisioner";
import { type EngineName, errorCatalogue, type ErrorCode, messageOf, QuipuError } from "@quipu/core";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { type LineOutput, standardLines } from "@quipu/platform/process/line-output";
import { handleSignals } from "@quipu/platform/process/signals";
import { Screen } from "@quipu/platform/terminal/screen";
import { TemporaryDirectory } from "@quipu/platform/process/temporary-directory";
import { askCluster } from "quipudb/admin/endpoint";
import { describeCluster } from "./status.ts";

export interface DevOptions {
  readonly nodes: number;
  readonly data?: string;
  readonly shards?: number;
  readonly commitProtocol?: "2pc" | "3pc";
  readonly engine?: EngineName;
  readonly respPort: number;
  readonly httpPort?: number;
  readonly peerPort?: number;
  readonly clusterPort?: number;
  readonly autoscale: boolean;
}

/** The interval between status updates. The nodes exchange their status about as often. */
const refreshMs = 500;
/** The same while the output is no terminal, and all nodes are ready. The end of a node is noticed at once. */
const quietRefreshMs = 2_000;
/** The time that a node stays down before it is restarted: long enough to see that the others continue without it. */
const restartDelayMs = 1_000;

/** The time that a node of a new cluster may take to become ready, on a busy machine. */
const startMsMax = 30_000;
const startMsMaxPerShard = 200;

export async function runDev(options: DevOptions): Promise<void> {
  const { data } = options;
  // As in `quipu start`, so that --resp-port alone moves all ports.
  const { respPort: resp, httpPort: http = resp + 1, peerPort: peer = resp + 2, clusterPort = resp + 3 } = options;
  const directory = data === undefined ? new TemporaryDirectory("dev") : { path: data, remove: () => undefined };
  const cluster = await LocalCluster.prepare({
    startTimeoutMs: startMsMax + (options.shards ?? 1) * startMsMaxPerShard,
    directory: directory.path,
    nodes: options.nodes,
    firstPorts: { resp, http, peer, cluster: clusterPort },
    extraArguments: ["--allow-flush", "--log-level", "error", ...logArguments(options)],
  });
  const dev = new DevCluster(cluster, standardLines(1), options.autoscale);
  let isStopping = false;
  handleSignals({
    end: async () => {
      isStopping = true;
      await dev.stop();
      directory.remove();
    },
    endAtOnce: () => {
      cluster.killNow();
      directory.remove();
    },
  });
  try {
    await dev.run(directory.path);
  } catch (error) {
    if (isStopping) return;
    dev.abandon();
    cluster.killNow();
    directory.remove();
    throw failureOf(error);
  }
}

function logArguments({ shards, commitProtocol, engine }: DevOptions): readonly string[] {
  return [
    ...(shards === undefined ? [] : ["--shards", String(shards)]),
    ...(commitProtocol === undefined ? [] : ["--commit-protocol", commitProtocol]),
    ...(engine === undefined ? [] : ["--engine", engine]),
  ];
}

/** Returns the child's own error (a port in use, a locked directory), without the rest of its output. */
function failureOf(cause: unknown): QuipuError {
  const text = messageOf(cause);
  const [, message = text, code = ""] = [...text.matchAll(/^quipu: (.*) \[([A-Z_]+)\]$/gm)].at(-1) ?? [];
  return new QuipuError(code in errorCatalogue ? (code as ErrorCode) : "NOT_READY", message, { cause });
}

class DevCluster {
  readonly #cluster: LocalCluster;
  readonly #output: LineOutput;
  readonly #screen: Screen;
  #isStopping = false;
  #lastEvents = "";
  /** The node that gave the last status. Only this one is asked while all nodes are ready. */
  #asked: LocalNode | undefined;
  #nextRefresh: NodeJS.Timeout | undefined;

  readonly #provisioner: Provisioner | undefined;

  constructor(cluster: LocalCluster, output: LineOutput, isAutoscaled: boolean) {
    this.#cluster = cluster;
    this.#output = output;
    this.#screen = new Screen({
      isTTY: process.stdout.isTTY,
      // A getter, because the size of the window can change.
      get columns() {
        return process.stdout.columns;
      },
      write: (text) => output.write(text),
    });
    const keep = (node: LocalNode): void => this.#keep(node);
    this.#provisioner = isAutoscaled ? localProvisioner(cluster, keep, (text) => this.#screen.note(text)) : undefined;
  }

  async run(directory: string): Promise<void> {
    const started = this.#cluster.nodes.map((node) => node.server.restart());
    this.#refresh();
    await Promise.all(started);
    for (const node of this.#cluster.nodes) this.#keep(node);
    const [first] = this.#cluster.nodes;
    this.#screen.note(
      `${this.#cluster.nodes.length} nodes are ready, data in ${directory}. Try: redis-cli -p ${first?.server.respPort ?? 0} INCR visits`,
    );
    void this.#provisioner?.run();
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    this.#provisioner?.stop();
    this.#screen.end();
    this.#screen.note("stopping");
    await this.#cluster.stop("SIGTERM");
    this.#screen.note("stopped; all acknowledged changes are on disk");
  }

  /** Called when the start failed: stops the status refresh, which would keep the process alive. */
  abandon(): void {
    this.#isStopping = true;
    clearTimeout(this.#nextRefresh);
    this.#screen.end();
  }

  /** Restarts a node that ends unexpectedly. */
  #keep(node: LocalNode): void {
    void node.server.exited.then(({ code, signal }) => {
      // A node that the autoscaler has removed is not restarted.
      if (this.#isStopping || !this.#cluster.nodes.includes(node)) return;
      this.#screen.note(`${node.name} exited (${signal ?? `code ${code}`}); restarting it`);
      this.#asked = undefined;
      if (this.#nextRefresh !== undefined) this.#refresh();
      setTimeout(() => {
        if (this.#isStopping) return;
        const restarted = node.server.restart();
        this.#keep(node);
        restarted.then(
          () => this.#screen.note(`${node.name} is back`),
          (error: unknown) => this.#screen.note(failureOf(error).message),
        );
      }, restartDelayMs);
    });
  }

  #refresh(): void {
    clearTimeout(this.#nextRefresh);
    this.#nextRefresh = undefined;
    if (this.#isStopping) return;
    void this.#status().then((cluster) => {
      if (this.#isStopping) return;
      if (cluster !== undefined) this.#show(cluster);
      const isWhole =
        cluster?.nodes.every(({ isReachable, isReady }) => isReachable && isReady) === true &&
        cluster.leader !== null &&
        this.#cluster.nodes.every(({ server }) => server.isRunning);
      if (!isWhole) this.#asked = undefined;
      const isQuiet = isWhole && !this.#screen.isLive && this.#provisioner === undefined;
      this.#nextRefresh = setTimeout(() => this.#refresh(), isQuiet ? quietRefreshMs : refreshMs);
    });
  }

  /**
   * Returns the status from a node that knows a leader, if there is one. A node that is starting reports all others as
   * unreachable.
   */
  async #status(): Promise<ClusterStatus | undefined> {
    let found: ClusterStatus | undefined;
    const answers = (this.#asked === undefined ? this.#cluster.nodes : [this.#asked]).map(async (node) => {
      const cluster = (await this.#cluster.status([node]))?.cluster ?? undefined;
      found ??= cluster;
      if (cluster === undefined || cluster.leader === null) throw new Error("no known leader");
      return [node, cluster] as const;
    });
    [this.#asked, found] = await Promise.any(answers).catch(() => [undefined, found] as const);
    return found;
  }

  #show(cluster: ClusterStatus): void {
    if (this.#screen.isLive) {
      // While the terminal is paused (Ctrl-S), skip the update: an old status is useless when output resumes.
      if (this.#output.isHeld) return;
      this.#screen.show(`${describeCluster(cluster, this.#screen.columns)}\n\nCtrl-C stops the cluster`);
      return;
    }
    // In a file or a pipe, write a line only when something changes.
    const states = cluster.nodes.map(
      (node) => `${node.name} ${node.isReachable ? (node.isReady ? "ready" : "starting") : "unreachable"}`,
    );
    const events = `leader ${cluster.leader ?? "none"}, term ${cluster.term}: ${states.join(", ")}`;
    if (events !== this.#lastEvents) this.#screen.note(events);
    this.#lastEvents = events;
  }
}

// `quipu dev --autoscale`: starts and stops processes on this machine to match the number of nodes that the cluster
// wants.

/**
 * Autoscaling limits that react fast enough to watch. A real cluster keeps a node for longer, because copying its
 * shards costs more.
 */
const limits = { min: 3, max: 7, scaleDownSeconds: 20 };
const timeoutMs = 60_000;

/** Calls `onStarted` when a new node is running. The receiver must restart the node if it exits. */
function localProvisioner(
  cluster: LocalCluster,
  onStarted: (node: LocalNode) => void,
  tell: (text: string) => void,
): Provisioner {
  const ask = async (request: ClusterRequest): ReturnType<typeof askCluster> => {
    const node = cluster.nodes.find(({ server }) => server.isRunning);
    if (node === undefined) throw new QuipuError("OVERLOADED", "no node is running");
    return await askCluster(node.server.httpUrl, request, {});
  };
  const status = async (): Promise<ClusterStatus> => {
    const present = (await cluster.status())?.cluster;
    if (present === undefined || present === null) throw new QuipuError("OVERLOADED", "no node is responding");
    if (present.planning.autoscale !== null) return present;
    await ask({ type: "autoscale", limits });
    return { ...present, planning: { ...present.planning, autoscale: { ...limits, wanted: null, reason: null } } };
  };
  const provider: NodeProvider = {
    name: "quipu dev",
    async add() {
      const node = await cluster.prepareJoiner();
      await node.server.restart();
      onStarted(node);
      return node.name;
    },
    remove: async (name) => await cluster.discard(cluster.node(name)),
  };
  const settings = { checkIntervalMs: 1_000, timeoutMs, lostMs: timeoutMs, pauseMsMin: 2_000 };
  return new Provisioner({ provider, status, ask, clock: new NodeClock(), tell, settings });
}
