/** Starts the three nodes of a demo with several shards, and connects to them. */
import { LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { type Client, connect } from "quipudb-client";
import type { DemoResources } from "./demo.ts";

export async function startShardedCluster(
  shards: number,
  requestTimeoutMs: number,
  resources: DemoResources,
): Promise<{ readonly cluster: LocalCluster; readonly client: Client }> {
  const cluster = await LocalCluster.prepare({
    directory: resources.directory,
    nodes: 3,
    startTimeoutMs: 2 * requestTimeoutMs,
    extraArguments: ["--log-level", "error", "--shards", String(shards)],
  });
  resources.cluster = cluster;
  await cluster.startNodes();
  const client = await connect(cluster.url, { requestTimeoutMs });
  resources.client = client;
  return { cluster, client };
}
