/**
 * The secret of the links between the nodes in a datastore. The root has the hashes of the leader's secrets, so that a node
 * with a wrong one is refused before it gets any shard.
 */
import { createHash } from "node:crypto";
import { clusterText, type Random } from "@quipu/core";
import type { ExternalService } from "@quipu/log";
import { clusterLeaderOf } from "../topology/datastore-nodes.ts";
import type { Datastore } from "./datastore.ts";
import { refuse, type Root, rootRegister } from "./root.ts";

const resetCommand = "quipu datastore reset-secret --datastore URL";
/** Nodes that support only lower feature levels do not keep the hashes up to date. */
const featureLevelOfHashes = 3;

/** The cluster's id is the salt. */
export function hashesOf({ cluster }: Root, secrets: readonly string[]): readonly string[] {
  return secrets.map((secret) =>
    createHash("sha256")
      .update(`quipu ${clusterText(cluster)} ${secret}`)
      .digest("hex"),
  );
}

/** Lets the first node of a cluster decide: it stores the hashes of its `own` secrets, or else a new secret. */
export async function chooseSecret(
  service: ExternalService,
  root: Root,
  own: readonly string[] | undefined,
  random: Random,
): Promise<Root> {
  if (root.secretHashes?.length !== 0) return root;
  const word = (): string => random.uint32().toString(16).padStart(8, "0");
  const secrets = own ?? [Array.from({ length: 8 }, word).join("")];
  const chosen = { secret: own === undefined ? secrets[0] : undefined, secretHashes: hashesOf(root, secrets) };
  return await rootRegister(service).change((found = root) =>
    found.cluster === root.cluster && found.secretHashes?.length === 0 ? { ...found, ...chosen } : found,
  );
}

/** Returns the secrets that a node uses: its `own`, or else the stored one. */
export function secretsInUse({ secret }: Root, own: readonly string[] | undefined): readonly string[] {
  return own ?? (secret === undefined ? [] : [secret]);
}

/** Throws INVALID_CONFIGURATION if a node with these secrets could not link to the others. Sync the topology first. */
export function requireSecret({ root, service, topology }: Datastore, own: readonly string[] | undefined): void {
  const hashes = hashesOf(root, secretsInUse(root, own));
  const leaderLevel = clusterLeaderOf(topology.registry)?.process?.featureLevelMax ?? Infinity;
  const accepted = leaderLevel < featureLevelOfHashes ? hashes : (root.secretHashes ?? hashes);
  if (hashes.some((hash) => accepted.includes(hash))) return;
  const cluster = `the cluster in ${service.description}`;
  if (own === undefined) throw refuse(`${cluster} uses its own secret: set --cluster-secret-file`);
  const isStored = hashesOf(root, secretsInUse(root, undefined)).some((hash) => accepted.includes(hash));
  const next = isStored
    ? "It uses the secret in its datastore: put that into the file (docs/operate/secrets.md#the-cluster-secret)"
    : "Give this node the --cluster-secret-file of the other nodes";
  const reset = `To change to another secret, stop all nodes and run ${resetCommand}`;
  throw refuse(`this node has the wrong cluster secret for ${cluster}. ${next}. ${reset}`);
}

/**
 * Deletes the stored secret if it is among the `secrets` of this node. The operator has then saved it, and may replace it,
 * so a node without the file must not continue to use it.
 */
export async function forgetSavedSecret(
  service: ExternalService,
  { secret }: Root,
  secrets: readonly string[],
): Promise<void> {
  if (secret === undefined || !secrets.includes(secret)) return;
  await rootRegister(service).change((now) => (now?.secret === secret ? { ...now, secret: undefined } : now));
}
