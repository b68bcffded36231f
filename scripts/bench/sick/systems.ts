/** The clusters whose nodes fall sick, behind one interface: Quipu with its own log, Quipu on PostgreSQL, and etcd. */
import { randomUUID } from "node:crypto";
import { symlinkSync } from "node:fs";
import { LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { etcdMissing, postgresMissing, startEtcd, TemporaryDirectory } from "@quipu/processes";
import { Etcd3 } from "etcd3";
import { Redis } from "ioredis";
import { connect } from "quipudb-client";
import { fetchStatus } from "quipudb/admin/endpoint";
import { healthOf } from "quipudb/admin/node-health";
import { datastoreUrlOf, quipuAddress } from "../peers/quipu-cluster.ts";
import type { Peer } from "../peers/services.ts";
import type { PeerLinks } from "./peer-links.ts";

export const nodeCount = 3;

/** What stands between the nodes and the machine. Without these, they use its disk and connect directly. */
export interface Surroundings {
  readonly dataDirectories: readonly string[] | undefined;
  readonly links: PeerLinks | undefined;
  /** The database, which all runs share. */
  readonly postgres: () => Promise<Peer>;
}

export interface Writer {
  /** Creates a key. That is the first kind of write that a full node refuses. */
  write(key: string): Promise<unknown>;
  close(): unknown;
}

/** What a node says about its cluster. */
export interface View {
  readonly leader: number | undefined;
  /** The first line of `quipu status`. etcd has nothing like it. */
  readonly sentence?: string;
}

/** Nodes are numbered from 0. */
export interface RunningCluster {
  readonly names: readonly string[];
  readonly pids: readonly number[];
  view(node: number): Promise<View>;
  /** Opens the system's own client, with the addresses of these nodes. */
  openSdk(nodes: readonly number[]): Promise<Writer>;
  /** Opens a client that knows only this node. */
  openAt(node: number): Writer;
  stop(): Promise<void>;
}

export interface System {
  /** Its name for `--systems`. */
  readonly name: "quipu" | "postgresql" | "etcd";
  readonly title: string;
  /** Returns the reason why it cannot run on this machine. */
  readonly missing: () => string | undefined;
  readonly start: (surroundings: Surroundings) => Promise<RunningCluster>;
}

export const systems: readonly System[] = [
  { name: "quipu", title: "Quipu", missing: () => undefined, start: (surroundings) => startQuipu(surroundings) },
  {
    name: "postgresql",
    title: "Quipu on PostgreSQL",
    missing: postgresMissing,
    start: async (surroundings) => {
      const { ports } = await surroundings.postgres();
      const schema = `quipu_${randomUUID().slice(0, 8)}`;
      return await startQuipu(surroundings, datastoreUrlOf({ name: "postgresql", ports, schema }));
    },
  },
  { name: "etcd", title: "etcd", missing: etcdMissing, start: startEtcdCluster },
];

/** etcd lets a request that a failed leader has dropped wait for 7 s. Its clients do better if they give up early. */
const etcdDeadlineMs = 1_000;
const startTimeoutMs = 60_000;

async function startQuipu({ dataDirectories, links }: Surroundings, datastore?: string): Promise<RunningCluster> {
  const directory = new TemporaryDirectory("bench");
  const names = Array.from({ length: nodeCount }, (_, node) => `n${node + 1}`);
  const cluster = await LocalCluster.prepare({
    directory: directory.path,
    nodes: nodeCount,
    ...(datastore === undefined ? {} : { datastore }),
    addressSeenBy: (_viewer, target, port) => `127.0.0.1:${links?.ports[names.indexOf(target)] ?? port}`,
    startTimeoutMs,
  });
  // A node ends with its parent, but not while a signal has stopped it.
  const kill = (): void => cluster.killNow();
  process.prependOnceListener("exit", kill);
  for (const [node, { dataDirectory, peerPort }] of cluster.nodes.entries()) {
    if (dataDirectories !== undefined) symlinkSync(dataDirectories[node] ?? "", dataDirectory);
    await links?.open(node, peerPort);
  }
  await cluster.startNodes();
  const server = (node: number) => cluster.node(names[node] ?? "").server;
  return {
    names,
    pids: names.map((_, node) => server(node).pid ?? 0),
    async view(node) {
      const status = await fetchStatus(server(node).httpUrl, {});
      const leader = names.indexOf(status.cluster?.shards[0]?.leader ?? "");
      return { leader: leader < 0 ? undefined : leader, sentence: healthOf(status).sentence };
    },
    async openSdk(nodes) {
      const client = await connect(quipuAddress(nodes.map((node) => server(node).respPort)));
      return { write: (key) => client.counter(key).add(1), close: () => client.close() };
    },
    openAt(node) {
      const redis = new Redis({ host: "127.0.0.1", port: server(node).respPort, maxRetriesPerRequest: 0 });
      // The calls fail with the same errors.
      redis.on("error", () => {});
      return { write: (key) => redis.call("Q.ONCE", key, "INCR", key), close: () => redis.disconnect() };
    },
    async stop() {
      await cluster.stop("SIGKILL");
      process.off("exit", kill);
      directory.remove();
    },
  };
}

async function startEtcdCluster({ dataDirectories, links }: Surroundings): Promise<RunningCluster> {
  const etcd = await startEtcd({ members: nodeCount, dataDirectories, proxyOf: links?.open.bind(links) });
  const statusOf = async (node: number) => {
    const request = { method: "POST", body: "{}", signal: AbortSignal.timeout(10_000) };
    const response = await fetch(`${etcd.endpoints[node]}/v3/maintenance/status`, request);
    return (await response.json()) as { readonly header: { readonly member_id: string }; readonly leader?: string };
  };
  const ids = await Promise.all(etcd.ports.map(async (_, node) => (await statusOf(node)).header.member_id));
  const open = (nodes: readonly number[]): Writer => {
    const client = new Etcd3({
      hosts: nodes.map((node) => etcd.endpoints[node] ?? ""),
      defaultCallOptions: () => ({ deadline: Date.now() + etcdDeadlineMs }),
    });
    return { write: (key) => client.put(key).value(1).exec(), close: () => client.close() };
  };
  return {
    names: ids,
    pids: etcd.pids(),
    async view(node) {
      const leader = ids.indexOf((await statusOf(node)).leader ?? "");
      return { leader: leader < 0 ? undefined : leader };
    },
    openSdk: (nodes) => Promise.resolve(open(nodes)),
    openAt: (node) => open([node]),
    stop: () => etcd.stop(),
  };
}
