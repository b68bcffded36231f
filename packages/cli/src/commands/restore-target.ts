/** The place in which `quipu restore` makes its cluster: a data directory, or a datastore. */
import path from "node:path";
import { type LaterBackup, type RestoreReport, restoreStates, type StoredBackup } from "@quipu/backup";
import { checkImport, importCluster, reserveImport, type ShardStates } from "@quipu/cluster";
import { invalidConfiguration, invariant } from "@quipu/core";
import { type DatastoreAccess, withConnection } from "quipudb/backup/datastore-connection";
import { restoreInto, type RestoreIntoOptions } from "quipudb/backup/restore-into";
import { datastoreSettings, parseDatastoreUrl } from "quipudb/config/datastore-url";
import { linkRiskOf } from "quipudb/config/exposure";
import { settings } from "quipudb/config/settings";
import { withTemporaryWorkspace } from "./interrupt.ts";
import { emptiedOnFailure, requireEmpty } from "./new-directory.ts";

export interface DatastoreFlags {
  readonly datastore?: string;
  readonly datastoreTls?: string;
  readonly insecure?: boolean;
}

export type Restore = (
  options: Omit<RestoreIntoOptions, "data">,
  backup: StoredBackup,
  later: readonly LaterBackup[],
) => Promise<Omit<RestoreReport, "cluster">>;

export interface RestoreTarget {
  /** The directory, or the URL without its password. */
  readonly place: { readonly data: string } | { readonly datastore: string };
  /** Runs `work`, which calls its argument once. The target gets a cluster only if `work` resolves. */
  fill<Result>(work: (restore: Restore) => Promise<Result>): Promise<Result>;
}

/** Reads the flags, and the variables of `quipu start`. Returns undefined if they name no datastore. */
export function datastoreOf(flags: DatastoreFlags): DatastoreAccess | undefined {
  const { env } = process;
  const url = flags.datastore ?? env["QUIPU_DATASTORE"];
  if (url === undefined) return undefined;
  const datastore = parseDatastoreUrl(url, flags.datastore === undefined ? "QUIPU_DATASTORE" : "--datastore");
  const tls = flags.datastoreTls ?? env["QUIPU_DATASTORE_TLS"];
  const onWaiting = (reason: string): void => void process.stderr.write(`waiting for the datastore: ${reason}\n`);
  const secrets = {
    password: env["QUIPU_DATASTORE_PASSWORD"],
    passwordFile: env["QUIPU_DATASTORE_PASSWORD_FILE"],
    tls,
  };
  const service = datastoreSettings(datastore, secrets);
  const isInsecure = flags.insecure ?? settings.insecure.type(env["QUIPU_INSECURE"] || false, "QUIPU_INSECURE");
  const risk = isInsecure === true ? undefined : linkRiskOf(service);
  if (risk !== undefined) throw invalidConfiguration(risk);
  return { datastore, service, onWaiting };
}

/** Returns the start of the command that runs a node in `place`, which is a directory or a URL without its password. */
export function startCommandOf(place: RestoreTarget["place"], { datastore: given }: DatastoreFlags): string {
  // The URL as it was given has the parameters for TLS too.
  const isShown = given !== undefined && !/:\/\/[^/@]*:.*@|password=/.test(given);
  const [flag, value] = "data" in place ? ["--data", place.data] : ["--datastore", isShown ? given : place.datastore];
  return `quipu start ${flag} ${/^[\w@:/.,-]+$/.test(value) ? value : `'${value.replaceAll("'", "'\\''")}'`} …`;
}

/** Rejects with INVALID_CONFIGURATION if the target is not empty, and with the error of a datastore that is away. */
export async function openTarget(flags: DatastoreFlags & { readonly data?: string }): Promise<RestoreTarget> {
  const { data } = flags;
  if (data !== undefined) {
    requireEmpty(data);
    const restore: Restore = (options, backup, later) => restoreInto({ ...options, data }, backup, later);
    return { place: { data: path.resolve(data) }, fill: (work) => emptiedOnFailure(data, () => work(restore)) };
  }
  const access = datastoreOf(flags);
  if (access === undefined) throw invalidConfiguration("specify where to restore: --data DIR or --datastore URL");
  await withConnection(access, ({ service }) => checkImport(service));
  return { place: { datastore: access.datastore.text }, fill: (work) => fillDatastore(access, work) };
}

function fillDatastore<Result>(access: DatastoreAccess, work: (restore: Restore) => Promise<Result>): Promise<Result> {
  return withTemporaryWorkspace(({ store }) =>
    withConnection(access, async (connection) => {
      await reserveImport(connection);
      let states: ShardStates | undefined;
      const result = await work(async ({ shards: shardCount, ...options }, backup, later) => {
        const count = shardCount === undefined ? {} : { shardCount };
        const restored = await restoreStates({ ...options, ...count, ...connection, store, backup, later });
        states = restored;
        return restored.report;
      });
      invariant(states !== undefined, "I1: a cluster is imported without a restore");
      await importCluster(connection, states);
      return result;
    }),
  );
}
