/**
 * Tells the datastore of a cluster from its copies (docs/design/datastore.md#rewinds-and-copies). A dump has other fingerprints than
 * the root, and a snapshot of the server has another address. Where neither proves anything, the operator decides.
 */
import { type Clock, clusterText, type QuipuError } from "@quipu/core";
import type { ExternalService, ServiceSite } from "@quipu/log";
import type { Datastore } from "./datastore.ts";
import { runningNodes } from "./membership.ts";
import { adoptCommand, findRoot, refusalOf, refuse, type Root, rootRegister } from "./root.ts";

const confirmCommand = "quipu datastore confirm --datastore URL";
/** More than the servers and poolers of any datastore. */
const addressesMax = 64;

/** What a datastore says about itself at present. */
export interface Identity extends ServiceSite {
  readonly fingerprint: string;
}

export async function identityOf(service: ExternalService): Promise<Identity> {
  const [fingerprint, site] = await Promise.all([service.fingerprint(), service.site()]);
  const addresses = site.addresses.map((each) =>
    each.toLowerCase().replace(/^(?:127\.0\.0\.1|\[::1\]):/, "localhost:"),
  );
  return { ...site, addresses, fingerprint };
}

/** Throws INVALID_CONFIGURATION if the data was loaded from a dump or another datastore. Maintenance changes only one fingerprint. */
export function requireSameData(service: ExternalService, root: Root, present: Identity): void {
  const isSamePlace =
    root.fingerprint === present.fingerprint ||
    (root.secondFingerprint !== undefined && root.secondFingerprint === present.secondFingerprint);
  if (isSamePlace && (root.loadId === undefined || root.loadId === present.loadId)) return;
  throw inDoubt(service, root, "its data was loaded from a dump or from another server");
}

/**
 * Rejects with INVALID_CONFIGURATION if no node of the cluster has used this address, and none is running on the datastore
 * behind it. Otherwise it records the identity.
 */
export async function requireSameSite(datastore: Datastore, present: Identity, clock: Clock): Promise<void> {
  const { service, root } = datastore;
  const { addresses = [], serverProcess } = root;
  // The first nodes of a cluster may start at once, with different addresses.
  const isKnown =
    datastore.topology.map === undefined ||
    addresses.length === 0 ||
    addresses.some((each) => present.addresses.includes(each)) ||
    (serverProcess !== undefined && serverProcess === present.serverProcess);
  if (!isKnown && (await runningNodes(datastore, clock)).length === 0)
    throw inDoubt(service, root, `its nodes have used ${addresses[0]}, and none is running here`);
  await rootRegister(service).change((found) =>
    found?.cluster === root.cluster ? withIdentity(found, present) : found,
  );
}

/** Returns the root of a datastore that is known to be the original. */
export function withIdentity(root: Root, present: Identity): Root {
  const { fingerprint, secondFingerprint, loadId, serverProcess, addresses } = present;
  const known = root.addresses ?? [];
  const added = addresses.filter((each) => !known.includes(each));
  const all = [...added, ...known].slice(0, addressesMax);
  return { ...root, fingerprint, secondFingerprint, loadId, serverProcess, addresses: all };
}

/**
 * Declares the datastore the original of its cluster, and resolves to the cluster's id. The next node records its address.
 * Rejects with INVALID_CONFIGURATION if there is no cluster, and with LOG_CORRUPT if the datastore is known to lack changes.
 */
export async function confirmOriginal(service: ExternalService): Promise<number> {
  const root = await requireRoot(service);
  await service.restoreFingerprint?.();
  const present = await identityOf(service);
  await rootRegister(service).change((found) =>
    found?.cluster === root.cluster ? { ...withIdentity(found, present), addresses: [] } : found,
  );
  return root.cluster;
}

/** Resolves to the root of a cluster whose nodes may run. */
export async function requireRoot(service: ExternalService): Promise<Root> {
  const root = await findRoot(service);
  if (root === undefined) throw refuse(`${service.description} has no cluster. Check --datastore`);
  const refusal = refusalOf(service, root);
  if (refusal !== undefined) throw refusal;
  return root;
}

function inDoubt({ description }: ExternalService, { cluster }: Root, evidence: string): QuipuError {
  return refuse(
    `${description} is a copy of cluster ${clusterText(cluster)}, or was moved: ${evidence}. ` +
      `If it replaces the original and has every write, run ${confirmCommand}. ` +
      `Otherwise, make it a new cluster: ${adoptCommand}`,
  );
}
