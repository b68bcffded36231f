/**
 * The root of a cluster in a datastore: one register, which names the cluster and the log of its metadata. Writing it
 * founds the cluster, which no node does unasked. It is written before anything else, so data without a root is damage.
 * import.ts writes the root of a cluster that begins with data.
 */
import { clusterText, fromEarlyBuild, type Frozen, QuipuError, requireSupported } from "@quipu/core";
import { type ExternalService, isMetadataLog } from "@quipu/log";
import { z } from "zod";
import { SharedRegister } from "../metadata/shared-register.ts";

const format = 1;

export const initCommand = "quipu cluster init --datastore URL";
export const adoptCommand = "quipu datastore adopt --datastore URL";

const formatSchema = z.object({ format: z.number().int() });
const rootSchema = formatSchema.extend({
  cluster: z.number().int().min(1),
  /** The secret of the links between nodes. Absent if the operator gives them one. */
  secret: z.string().optional(),
  /** See secret.ts. Empty until the first node has chosen the secret, and absent in a root of version 1. */
  secretHashes: z.array(z.string()).optional(),
  /** This field and the next four are the last known identity of the original datastore (identity.ts). */
  fingerprint: z.string(),
  secondFingerprint: z.string().optional(),
  loadId: z.string().optional(),
  serverProcess: z.string().optional(),
  /** All that nodes have used, newest first. Absent or empty until a node has recorded its own. */
  addresses: z.array(z.string()).optional(),
  /** While "importing", nodes must not start. While "creating", anyone may finish it with {@link completeRoot}. */
  phase: z.enum(["creating", "importing", "ready"]),
  /** Present if the cluster began with the states of another one. */
  imported: z
    .object({
      /** The root of the cluster that is being adopted. Its data is in this datastore until the phase is "ready". */
      adopts: z.object({ cluster: z.number().int(), imported: z.object({}).optional() }).optional(),
      /** The addresses of the primary cluster, if a standby was promoted. */
      standbyOf: z.string().optional(),
    })
    .optional(),
  /** The evidence that the datastore went back in time. No node starts while it is there. */
  rewound: z.string().optional(),
});

export type Root = Frozen<z.infer<typeof rootSchema>>;

/** Its members throw VERSION_TOO_OLD or VERSION_TOO_NEW for a root of another format, whatever its other fields are. */
export function rootRegister({ registers, description }: ExternalService): SharedRegister<Root> {
  const parse = (json: unknown): Root => {
    requireSupported(`${description} has format`, formatSchema.parse(json).format, format);
    return rootSchema.parse(json);
  };
  return new SharedRegister(registers, "cluster", { parse });
}

/** Returns the name of the log of a cluster's metadata. */
export function metadataLogOf({ cluster }: Root): string {
  return `metadata-${clusterText(cluster)}`;
}

/**
 * Returns the prefix of a cluster's blobs and other registers. All names of an imported cluster have its id, so that it
 * shares none with the cluster that it replaces, or with another attempt.
 */
export function prefixOf({ cluster, imported }: Root): string {
  return imported === undefined ? "" : `${clusterText(cluster)}/`;
}

/**
 * Resolves to the root, or to undefined if the datastore has no cluster. `cachedCluster` is the one of which the node's data
 * directory is a cache. Rejects with INVALID_CONFIGURATION if this
 * node must not start there, with LOG_CORRUPT if the root was removed, and with the errors of the datastore.
 */
export async function openRoot(service: ExternalService, cachedCluster: number | undefined): Promise<Root | undefined> {
  const { description } = service;
  const found = await rootRegister(service).get();
  if (cachedCluster !== undefined && found?.cluster !== cachedCluster) {
    const has = found === undefined ? "no cluster" : `cluster ${clusterText(found.cluster)}`;
    const what = `this node belongs to cluster ${clusterText(cachedCluster)}, but ${description} has ${has}`;
    const next =
      found === undefined
        ? "the cluster was deleted and its data is gone: restore a backup"
        : "join that cluster: start the node with an empty data directory or without --data";
    throw refuse(`${what}. Check --datastore. If it is correct, ${next}`);
  }
  const root = found ?? (await findRoot(service));
  if (root === undefined) return undefined;
  const refusal = refusalOf(service, root);
  if (refusal !== undefined) throw refusal;
  return root;
}

/** Returns the reason why no node may run on a datastore with this root, if there is one. */
export function refusalOf(service: ExternalService, root: Root): QuipuError | undefined {
  if (root.rewound !== undefined) return wentBack(service.description, root.rewound);
  return root.phase === "importing" ? unfinished(service, root) : undefined;
}

export function unfinished({ description }: ExternalService, root: Root): QuipuError {
  const [what, again] =
    root.imported?.adopts === undefined
      ? [root.imported?.standbyOf === undefined ? "a restore into" : "the promotion of a standby into", "it"]
      : ["the adoption of", adoptCommand];
  return refuse(`${what} ${description} has not finished. Wait for it, or run ${again} again if it was interrupted`);
}

export function wentBack(description: string, evidence: string): QuipuError {
  const what = `${description} went back in time, or is an outdated copy of a cluster (${evidence})`;
  const ways = `Bring back the server that has all the writes, or restore the archive into an empty datastore`;
  const adopt = `To continue without the later writes, stop all nodes and run ${adoptCommand}`;
  return new QuipuError("LOG_CORRUPT", `${what}. ${ways}. ${adopt}`);
}

/** Returns the root of a cluster that is about to be created. Rejects as {@link ExternalService.checkFounding} does. */
export async function newRoot(service: ExternalService, cluster: number, phase: Root["phase"]): Promise<Root> {
  await service.checkFounding?.();
  const [fingerprint, { secondFingerprint }] = [await service.fingerprint(), await service.site()];
  return { format, cluster, secretHashes: [], fingerprint, secondFingerprint, phase };
}

/** Resolves to the root, or to undefined if the datastore is empty. Rejects with LOG_CORRUPT if it has data and no root. */
export async function findRoot(service: ExternalService): Promise<Root | undefined> {
  const [logs, blobs] = [await service.listLogs(), await service.blobs.list("")];
  const found = await rootRegister(service).get();
  if (found !== undefined || logs.length + blobs.length === 0) return found;
  // Builds before 1.0.0 had the register "owner" instead of a root. A single server had neither, and no log of metadata.
  const isOfSingleServer = !logs.some(isMetadataLog) && blobs.every((name) => name.startsWith("single/"));
  if (isOfSingleServer || (await service.registers.get("owner")) !== undefined)
    throw fromEarlyBuild(service.description);
  const what = `${service.description} contains Quipu logs or checkpoints, but no "cluster" register: was it deleted?`;
  throw new QuipuError("LOG_CORRUPT", `${what} Put it back, or choose an empty location for a new cluster`);
}

/**
 * Founds a cluster with the id `newCluster`, unless the datastore has one. Resolves to the id of the cluster that is there
 * afterwards. Rejects if that was rewound or is being imported.
 */
export async function foundCluster(service: ExternalService, newCluster: number): Promise<number> {
  const wanted = (await findRoot(service)) ?? (await newRoot(service, newCluster, "creating"));
  const root = await rootRegister(service).change((found) => found ?? wanted);
  const refusal = refusalOf(service, root);
  if (refusal !== undefined) throw refusal;
  if (root.phase === "creating") await completeRoot(service, root);
  return root.cluster;
}

/** Creates the metadata log, unless it exists, removes what an import has replaced, and lets nodes start. */
export async function completeRoot(service: ExternalService, root: Root): Promise<Root> {
  await service.createLog(metadataLogOf(root));
  if (root.imported !== undefined) await removeNamed(service, root, (name) => !isOf(root, name));
  const isPresent = (found: Root): boolean => found.cluster === root.cluster && found.phase === root.phase;
  const completed = await rootRegister(service).change((found = root) =>
    isPresent(found) ? { ...found, phase: "ready" as const } : found,
  );
  const refusal = refusalOf(service, completed);
  if (refusal !== undefined) throw refusal;
  return completed;
}

/** True for the names of the logs and blobs that an import of this cluster writes. */
export function isOf({ cluster }: Pick<Root, "cluster">, name: string): boolean {
  return name.includes(clusterText(cluster));
}

/**
 * Removes the logs and blobs with such names, unless the root has changed when they are listed. So it removes nothing
 * that nodes or a later import have written, however long it pauses.
 */
export async function removeNamed(
  service: ExternalService,
  root: Root,
  isGarbage: (name: string) => boolean,
): Promise<void> {
  const [logs, blobs] = [await service.listLogs(), await service.blobs.list("")];
  const found = await rootRegister(service).get();
  if (found?.cluster !== root.cluster || found.phase !== root.phase) return;
  for (const name of logs.filter(isGarbage)) await service.removeLog(name);
  for (const name of blobs.filter(isGarbage)) await service.blobs.remove(name);
}

export function refuse(message: string): QuipuError {
  return new QuipuError("INVALID_CONFIGURATION", message);
}
