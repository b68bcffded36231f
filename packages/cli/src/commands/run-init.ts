/** Runs `quipu cluster init`: founds a cluster in a datastore, or asks a waiting node to found one. */
import { foundCluster } from "@quipu/cluster";
import { clusterText } from "@quipu/core";
import { askCluster } from "quipudb/admin/endpoint";
import { withConnection } from "quipudb/backup/datastore-connection";
import { type NodeOptions, printResult } from "./output.ts";
import { type DatastoreFlags, datastoreOf } from "./restore-target.ts";

/** `hasEndpoint` is true if the command line has `--endpoint`, which then wins over QUIPU_DATASTORE. */
export async function runInit(options: DatastoreFlags & NodeOptions, hasEndpoint: boolean): Promise<void> {
  const access = hasEndpoint && options.datastore === undefined ? undefined : datastoreOf(options);
  if (access === undefined) {
    const answer = await askCluster(options.endpoint, { type: "init" }, process.env);
    return printResult(options.output, answer, () => answer.text);
  }
  const result = await withConnection(access, async ({ service, newCluster }) => {
    const found = await foundCluster(service, newCluster);
    return { cluster: clusterText(found), datastore: access.datastore.text, created: found === newCluster };
  });
  const { cluster, datastore, created } = result;
  const text = created
    ? `Cluster ${cluster} was created in ${datastore}. Nodes with this --datastore join it.`
    : `${datastore} already contains cluster ${cluster}, so nothing was changed.`;
  printResult(options.output, { ...result, text }, () => text);
}
