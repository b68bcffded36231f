/**
 * The secret of the links between the nodes in a datastore. The root has the hashes of the leader's secrets, so that a node
 * with a wrong one is refused before it gets any shard.
 */
import { clusterText, type Random } from "@quipu/core";
import type { ExternalService } from "@quipu/log";
import { clusterLeaderOf } from "../topology/datastore-nodes.ts";
import type { Datastore } from "./datastore.ts";
import { refuse, type Root, rootRegister } from "./root.ts";

const resetCommand = "quipu datastore reset-secret --datastore URL";
/** Nodes that support only lower feature levels do not keep the hashes up to date. */
const featureLevelOfHashes = 3;

/** What a node has for its links. */
export interface NodeSecrets {
  /** The secrets that the operator has given it. Without them, it uses the one in the datastore. */
  readonly secrets?: { readonly values: readonly string[] } | undefined;
  /** A cryptographic hash function, the same on all nodes. */
  readonly hash: (text: string) => string;
}

/** Returns the hashes of the secrets that a node uses now. The cluster's id is the salt. */
export function hashesOf({ cluster, secret }: Root, { secrets, hash }: NodeSecrets): readonly string[] {
  const inUse = secrets?.values ?? (secret === undefined ? [] : [secret]);
  return inUse.map((each) => hash(`quipu ${clusterText(cluster)} ${each}`));
}

/** Lets the first node of a cluster decide: it stores the hashes of its own secrets, or else a new secret. */
export async function chooseSecret(
  service: ExternalService,
  root: Root,
  node: NodeSecrets,
  random: Random,
): Promise<Root> {
  if (root.secretHashes?.length !== 0) return root;
  const word = (): string => random.uint32().toString(16).padStart(8, "0");
  const secret = node.secrets === undefined ? Array.from({ length: 8 }, word).join("") : undefined;
  const chosen = { secret, secretHashes: hashesOf({ ...root, secret }, node) };
  return await rootRegister(service).change((found = root) =>
    found.cluster === root.cluster && found.secretHashes?.length === 0 ? { ...found, ...chosen } : found,
  );
}

/** Throws INVALID_CONFIGURATION if a node with these secrets could not link to the others. Sync the topology first. */
export function requireSecret({ root, service, topology }: Datastore, node: NodeSecrets): void {
  const hashes = hashesOf(root, node);
  const leaderLevel = clusterLeaderOf(topology.registry)?.process?.featureLevelMax ?? Infinity;
  const accepted = leaderLevel < featureLevelOfHashes ? hashes : (root.secretHashes ?? hashes);
  if (hashes.some((hash) => accepted.includes(hash))) return;
  const cluster = `the cluster in ${service.description}`;
  if (node.secrets === undefined) throw refuse(`${cluster} uses its own secret: set --cluster-secret-file`);
  const isStored = hashesOf(root, { hash: node.hash }).some((hash) => accepted.includes(hash));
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
