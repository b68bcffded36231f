/**
 * The tour: a cluster starts as one node with its log on its own disk. Two more nodes join. Then the log moves between
 * engines while the count continues: local, raft, multi-paxos, etcd, zookeeper, raft. Engines whose servers are not
 * installed are skipped, with a message.
 */
import type { ClusterRequest } from "@quipu/cluster";
import { type EngineName, QuipuError } from "@quipu/core";
import { delay } from "@quipu/testkit/delay";
import type { Services } from "@quipu/testkit/services";
import { askCluster } from "quipudb/admin/endpoint";
import type { Act, Stage } from "./acts.ts";

/** The time for which the cluster runs on the new engine before the next event. */
const settleMs = 2_000;
const retryMs = 200;

export function tourActs(services: Services): readonly Act[] {
  const { etcd, zookeeper } = services.endpoints;
  return [
    {
      what: () =>
        Promise.resolve("n2 and n3 join the cluster of one node, whose log then moves from local to raft by itself"),
      happen: joinAll,
    },
    switchTo("multi-paxos"),
    ...(etcd === undefined ? [] : [switchTo("etcd", etcd)]),
    ...(zookeeper === undefined ? [] : [switchTo("zookeeper", zookeeper)]),
    switchTo("raft"),
  ];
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

function switchTo(engine: EngineName, endpoints?: readonly string[]): Act {
  return {
    what: async (stage) => `from ${(await stage.cluster.status())?.engine ?? "?"} to ${engine}`,
    happen: async (stage) => {
      const endpoint = stage.cluster.nodes[0]?.server.httpUrl ?? "";
      await asked(stage, endpoint, { type: "switchEngine", engine, endpoints });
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
