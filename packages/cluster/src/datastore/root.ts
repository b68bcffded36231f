/**
 * The root of a cluster in a datastore: one register, which names the cluster and the log of its metadata. Whoever writes
 * it first has created the cluster. It is written before anything else, so data without a root is damage.
 */
import { clusterText, QuipuError, type Random } from "@quipu/core";
import type { ExternalService } from "@quipu/log";
import { z } from "zod";
import { SharedRegister } from "../metadata/shared-register.ts";

const format = 1;

export interface Root {
  readonly format: number;
  readonly cluster: number;
  /** The secret of the links between nodes. Absent if the operator gives them one. */
  readonly secret?: string | undefined;
  /** The {@link ExternalService.fingerprint} of the datastore in which the cluster was created. */
  readonly fingerprint: string;
  /** While "creating", the metadata log may not exist yet. While "importing", nodes must not start. */
  readonly phase: "creating" | "importing" | "ready";
}

const rootSchema: z.ZodType<Root> = z.object({
  format: z.number().int(),
  cluster: z.number().int().min(1),
  secret: z.string().optional(),
  fingerprint: z.string(),
  phase: z.enum(["creating", "importing", "ready"]),
});

export interface RootOptions {
  readonly service: ExternalService;
  readonly random: Random;
  /** The id for the cluster, if it is created now. */
  readonly newCluster: number;
  /** True if the operator has given the nodes a secret. None is stored then, because it would be in every dump. */
  readonly hasSecret: boolean;
  /** The cluster of which this node's data directory is a cache, if any. */
  readonly cachedCluster?: number | undefined;
}

export function rootRegister({ registers }: ExternalService): SharedRegister<Root> {
  return new SharedRegister(registers, "cluster", rootSchema);
}

/** Returns the name of the log of a cluster's metadata. */
export function metadataLogOf({ cluster }: Root): string {
  return `metadata-${clusterText(cluster)}`;
}

/**
 * Resolves to the root, and creates the cluster if the datastore is empty. Rejects with INVALID_CONFIGURATION if this
 * node must not start there, with LOG_CORRUPT if the root was removed, and with the errors of the datastore.
 */
export async function openRoot(options: RootOptions): Promise<Root> {
  const { service, cachedCluster, hasSecret } = options;
  const { description } = service;
  const found = await rootRegister(service).get();
  if (cachedCluster !== undefined && found?.cluster !== cachedCluster) {
    const has = found === undefined ? "no cluster" : `cluster ${clusterText(found.cluster)}`;
    const what = `the data directory belongs to cluster ${clusterText(cachedCluster)}, but ${description} has ${has}`;
    throw refuse(`${what}. Check --datastore. If it is right, remove the data directory or leave out --data`);
  }
  const root = found ?? (await createRoot(options, "creating"));
  if (root.format !== format)
    throw refuse(`${description} has format ${root.format}, and this version of Quipu reads only format ${format}`);
  if (root.phase === "importing")
    throw refuse(`a restore into ${description} has not finished. Wait for it, or run it again if it was interrupted`);
  if (root.fingerprint !== (await service.fingerprint())) {
    const what = `${description} is a copy of cluster ${clusterText(root.cluster)}, which may still be running`;
    throw refuse(`${what}. To run the copy as a new cluster: quipu datastore adopt`);
  }
  if (root.secret === undefined && !hasSecret)
    throw refuse(`the nodes of the cluster in ${description} have their own secret: set --cluster-secret-file`);
  return root.phase === "ready" ? root : await completeRoot(service, root);
}

/** Writes the root into an empty datastore. Resolves to the root that is there afterwards, whoever has written it. */
export async function createRoot(options: RootOptions, phase: Root["phase"]): Promise<Root> {
  const { service, random, newCluster: cluster, hasSecret } = options;
  const isUsed = (await service.listLogs()).length > 0 || (await service.blobs.list("")).length > 0;
  const word = (): string => random.uint32().toString(16).padStart(8, "0");
  const secret = hasSecret ? undefined : Array.from({ length: 8 }, word).join("");
  const fingerprint = await service.fingerprint();
  return await rootRegister(service).change((found) => {
    if (found !== undefined || !isUsed) return found ?? { format, cluster, secret, fingerprint, phase };
    const what = `${service.description} has logs or checkpoints of Quipu, but no register "cluster": was it deleted?`;
    throw new QuipuError("LOG_CORRUPT", `${what} Put it back, or choose an empty place for a new cluster`);
  });
}

/** Creates the metadata log, unless it exists, and lets nodes start. */
export async function completeRoot(service: ExternalService, root: Root): Promise<Root> {
  await service.createLog(metadataLogOf(root));
  return await rootRegister(service).change((found = root) =>
    found.phase === root.phase ? { ...found, phase: "ready" } : found,
  );
}

function refuse(message: string): QuipuError {
  return new QuipuError("INVALID_CONFIGURATION", message);
}
