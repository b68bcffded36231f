/**
 * The tour: a cluster starts as one node with its log on its own disk, and two more nodes join. While the count
 * continues, the log moves from local to raft, multi-paxos and raft. Then the data moves into PostgreSQL, etcd and
 * ZooKeeper, each time by a standby and a switchover. Datastores that are not installed are skipped, with a message.
 */
import path from "node:path";
import type { ClusterRequest } from "@quipu/cluster";
import { ChildServer, type LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { type EngineName, QuipuError } from "@quipu/core";
import {
  etcdMissing,
  freePort,
  type LocalService,
  postgresMissing,
  startEtcd,
  startPostgres,
  startZooKeeper,
  zooKeeperMissing,
} from "@quipu/processes";
import { delay } from "@quipu/testkit/delay";
import { askCluster, fetchStatus } from "quipudb/admin/endpoint";
import type { Act, Stage } from "./acts.ts";

/** The time for which the cluster runs in its new place before the next event. */
const settleMs = 1_000;
const retryMs = 200;
const startTimeoutMs = 60_000;

const datastores = [
  { name: "PostgreSQL", missing: postgresMissing, start: startPostgres, url: "postgres://postgres@HOST/postgres" },
  { name: "etcd", missing: etcdMissing, start: startEtcd, url: "etcd://HOST" },
  { name: "ZooKeeper", missing: zooKeeperMissing, start: startZooKeeper, url: "zookeeper://HOST?allow-data-loss=true" },
] as const;

export class Tour {
  readonly acts: Act[] = [
    {
      what: () =>
        Promise.resolve("n2 and n3 join the single node, and the log switches from local to raft automatically"),
      happen: joinAll,
    },
    switchTo("multi-paxos"),
    switchTo("raft"),
  ];
  /** Messages that explain which datastores are skipped, and why. */
  readonly leftOut: string[] = [];
  /** A node for each datastore. Clients must know all of them from the start, to follow the switchovers. */
  readonly standbys: ChildServer[] = [];
  readonly #services: Pick<LocalService, "stop">[] = [];

  /** Starts the datastores, and prepares a standby for each that follows the cluster before it. */
  async prepare(cluster: LocalCluster, directory: string): Promise<void> {
    let primary = cluster.nodes.map(({ server }) => server);
    for (const { name, missing, start, url } of datastores) {
      const reason = missing();
      if (reason !== undefined) {
        this.leftOut.push(`${name} is skipped: ${reason}`);
        continue;
      }
      const service = await start();
      this.#services.push(service);
      const extraArguments = [
        ...["--standby-of", primary.map(({ httpUrl }) => httpUrl).join()],
        ...["--datastore", url.replace("HOST", `127.0.0.1:${service.ports[0]}`)],
        ...["--advertise", "127.0.0.1", "--peer-port", String(await freePort()), "--log-level", "error"],
      ];
      const dataDirectory = path.join(directory, name);
      const standby = await ChildServer.prepare({ dataDirectory, extraArguments, startTimeoutMs });
      this.standbys.push(standby);
      this.acts.push(switchOver(name, primary, standby));
      primary = [standby];
    }
  }

  killNow(): void {
    for (const standby of this.standbys) standby.killNow();
  }

  async stop(): Promise<void> {
    await stopAll(this.standbys);
    await Promise.all(this.#services.splice(0).map((service) => service.stop()));
  }
}

async function stopAll(servers: readonly ChildServer[]): Promise<void> {
  await Promise.all(servers.filter(({ isRunning }) => isRunning).map((server) => server.stop("SIGTERM")));
}

function switchOver(name: string, primary: readonly ChildServer[], standby: ChildServer): Act {
  return {
    what: () => Promise.resolve(`a standby copies everything, and a switchover moves the cluster into ${name}`),
    happen: async (stage) => {
      await standby.restart();
      await asked(stage, standby.httpUrl, { type: "promoteStandby", force: true });
      await stage.until(`the cluster in ${name}`, async () => {
        const status = await fetchStatus(standby.httpUrl, {}).catch(() => undefined);
        return status?.ready === true && status.follows === undefined ? true : undefined;
      });
      await stopAll(primary);
      await delay(settleMs);
    },
  };
}

async function joinAll(stage: Stage): Promise<void> {
  const [first, ...others] = stage.cluster.nodes;
  const endpoint = first?.server.httpUrl ?? "";
  for (const { name, peerPort } of others) {
    await asked(stage, endpoint, { type: "add", name, address: { host: "127.0.0.1", port: peerPort } });
  }
  const starts = others.map(({ server }) => server.restart());
  // The `Promise.all` below reports errors.
  for (const start of starts) start.catch(() => undefined);
  const isThere = stage.until("all nodes to be voters, with the log on raft", async () => {
    const { engine, cluster } = (await stage.cluster.status()) ?? {};
    const voters = cluster?.nodes.filter(({ membership }) => membership === "voter").length;
    return engine === "raft" && voters === stage.cluster.nodes.length ? true : undefined;
  });
  // Wait for the starts too, so that a failed start is reported at once instead of after a timeout.
  await Promise.all([isThere, ...starts]);
  await stage.whenWhole();
  await delay(settleMs);
}

function switchTo(engine: EngineName): Act {
  return {
    what: async (stage) => `from ${(await stage.cluster.status())?.engine ?? "?"} to ${engine}`,
    happen: async (stage) => {
      const endpoint = stage.cluster.nodes[0]?.server.httpUrl ?? "";
      await asked(stage, endpoint, { type: "switchEngine", engine });
      await stage.whenWhole();
      await delay(settleMs);
    },
  };
}

/**
 * Repeats a request after a definite refusal, which changed nothing, for instance while the cluster elects a leader.
 */
async function asked(stage: Stage, endpoint: string, request: ClusterRequest): Promise<void> {
  await stage.until(JSON.stringify(request), async () => {
    try {
      await askCluster(endpoint, request, {});
      return true;
    } catch (error) {
      if (!(error instanceof QuipuError) || !["OVERLOADED", "NOQUORUM"].includes(error.code)) throw error;
      await delay(retryMs);
      return undefined;
    }
  });
}
