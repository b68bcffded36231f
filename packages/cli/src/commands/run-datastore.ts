/** Runs `quipu datastore confirm` and `quipu datastore reset-secret`. */
import { confirmOriginal, type ImportOptions, resetSecret } from "@quipu/cluster";
import { clusterText, invalidConfiguration } from "@quipu/core";
import { withConnection } from "quipudb/backup/datastore-connection";
import { type OutputForm, printResult } from "./output.ts";
import { type DatastoreFlags, datastoreOf } from "./restore-target.ts";

type Options = DatastoreFlags & { readonly output: OutputForm };

export function runConfirm(options: Options): Promise<void> {
  return run(
    options,
    ({ service }) => confirmOriginal(service),
    "stays the same cluster. Start its nodes with this URL",
  );
}

export function runResetSecret(options: Options): Promise<void> {
  return run(options, resetSecret, "will use the secret of the next node that starts");
}

/** `change` resolves to the id of the cluster, and `effect` completes a sentence about it. */
async function run(
  options: Options,
  change: (connection: ImportOptions) => Promise<number>,
  effect: string,
): Promise<void> {
  const access = datastoreOf(options);
  if (access === undefined) throw invalidConfiguration("--datastore is required");
  const cluster = clusterText(await withConnection(access, change));
  const datastore = access.datastore.text;
  printResult(options.output, { cluster, datastore }, () => `Cluster ${cluster} in ${datastore} ${effect}.`);
}
