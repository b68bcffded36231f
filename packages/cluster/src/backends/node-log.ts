/**
 * The files of a cluster node below its data directory, from identity to virtual log: opens what is there, tells a new node
 * from one that lost its log, and lets the latter come back as another member.
 */
import { type Configuration, membersOf, nodeOf } from "@quipu/consensus";
import { type Disk, invariant, type Network, QuipuError } from "@quipu/core";
import {
  fileMetadataStore,
  type LogFailpoint,
  type MetadataStore,
  openPeerHub,
  type PeerHub,
  setAside,
} from "@quipu/log";
import type { ClusterFailpoint, WriterIdentity } from "@quipu/shard";
import { RollbackCheck, type SetBack } from "../disk-rollback/rollback-check.ts";
import { WatermarkRegister } from "../disk-rollback/watermark-register.ts";
import { type ClusterChainOptions, openClusterChain, type OpeningChain } from "../logs/cluster-chain.ts";
import { keepsAlone } from "../logs/kept-alone.ts";
import { clusterWalDirectory, isDamage, isUsed, openWal, type WalOptions } from "../logs/node-wal.ts";
import { onlyVoterDamage, OnlyVoterRegister, onlyVoterSetBack } from "../logs/only-voter.ts";
import { metadataGroup } from "../metadata/group-numbers.ts";
import { type ClusterIdentity, IdentityRegister, newGeneration } from "../metadata/identity.ts";
import { KnownClusterRegister } from "../metadata/known-cluster.ts";
import type { LogBackend } from "./log-backend.ts";
import { type ServiceOf, snapshotPlaces } from "./snapshot-places.ts";

export type ClusterBootstrap =
  /** Node numbers, equal on all initial members and this node among them. */
  { readonly type: "found"; readonly initialMembers: readonly number[] } | { readonly type: "join" };

export interface ClusterLogOptions extends ClusterChainOptions, WalOptions {
  /** Undefined: this node is alone, and no other can come as long as this process lives. */
  readonly network: Network | undefined;
  readonly cluster: number;
  readonly node: number;
  /** Used only where the disk has no identity. An initial member that lost its disk has to join. */
  readonly bootstrap: ClusterBootstrap;
  /** See {@link snapshotPlaces}. */
  readonly serviceOf?: ServiceOf;
  /** Tests only. */
  readonly failpoints?: NonNullable<ClusterChainOptions["failpoints"]> & {
    readonly log?: LogFailpoint;
    readonly cluster?: ClusterFailpoint;
  };
}

export interface ClusterLog extends LogBackend {
  readonly identity: IdentityRegister;
  readonly hub: PeerHub;
  readonly opening: OpeningChain;
  /** Why this node has come back under a new generation, at this start. */
  readonly damage: string | undefined;
  /** Where the nodes of the cluster are, for the next start. */
  readonly known: KnownClusterRegister;
  /** Whether other nodes know that this disk once had more. */
  readonly ages: Pick<RollbackCheck, "setBack" | "settled">;
  /**
   * The disk was set back. Closes the log, and makes sure that what is opened next is another member. Rejects with LOG_CORRUPT where
   * no other node has what this one has lost.
   */
  leaveMember(found: SetBack): Promise<void>;
}

/** What is there as soon as the files are open. */
type OpenFiles = Pick<ClusterLog, "identity" | "known" | "hub" | "opening" | "damage" | "ages" | "suspend">;

export const clusterMetadataDirectory = "metadata";

/** What was opened on the way, to be closed in case of failure. */
type Closers = (() => Promise<void>)[];

export async function openClusterLog(options: ClusterLogOptions): Promise<ClusterLog> {
  const closers: Closers = [];
  const close = async (): Promise<void> => {
    for (let closer = closers.pop(); closer !== undefined; closer = closers.pop()) await closer();
  };
  try {
    const opened = await open(options, closers);
    const leaveMember = async ({ text, isOnlyCopy }: SetBack): Promise<void> => {
      const metadata = closers.shift();
      await close();
      try {
        if (isOnlyCopy) throw onlyVoterSetBack(text);
        await becomeAnother(options, opened.identity);
      } finally {
        await metadata?.();
      }
    };
    const { identity, opening } = opened;
    return {
      ...opened,
      member: identity.member,
      isAlone: () => opening.singleNode.isAlone,
      opened: opening.opened,
      linkOf: (shard) => opening.linkOf(shard),
      nextIdentity: (above) => nextIdentity(identity, options.failpoints?.cluster, above),
      snapshots: snapshotPlaces(options, opening),
      leaveMember,
      close,
    };
  } catch (error) {
    await close().catch(() => undefined);
    throw error;
  }
}

async function nextIdentity(
  identity: IdentityRegister,
  failpoint: ClusterFailpoint | undefined,
  above: number | undefined,
): Promise<WriterIdentity> {
  const { incarnation } = identity.present;
  const isKept = failpoint === "incarnation-not-raised" && incarnation > 0;
  return { node: identity.member, incarnation: isKept ? incarnation : await identity.raiseIncarnation(above) };
}

async function open(options: ClusterLogOptions, closers: Closers): Promise<OpenFiles> {
  const { metadata, damage: metadataDamage } = await openMetadata(options);
  closers.push(async () => metadata.close?.());
  const identity = new IdentityRegister(metadata);
  let damage = await identify(options, identity, metadataDamage);
  const onlyVoter = new OnlyVoterRegister(metadata);
  await onlyVoter.load();
  const ages = new WatermarkRegister(metadata, options.clock);
  await ages.load();
  // What a full disk does not take is told again by the others.
  closers.push(() => ages.close().catch(() => undefined));
  const files = { identity, metadata, onlyVoter, ages };
  let member = await openMember(options, files, closers);
  if (typeof member === "string") {
    const isOnlyCopy = onlyVoter.isOnlyVoter(identity.present) || (await keepsAlone(metadata, identity.present));
    if (isOnlyCopy) throw onlyVoterDamage(member);
    damage = member;
    await becomeAnother(options, identity);
    member = await openMember(options, files, closers);
    invariant(typeof member !== "string", "a log just made is damaged");
  }
  return { identity, known: new KnownClusterRegister(metadata), ...member, damage };
}

interface Files {
  readonly identity: IdentityRegister;
  readonly metadata: MetadataStore;
  readonly onlyVoter: OnlyVoterRegister;
  readonly ages: WatermarkRegister;
}

/** From write-ahead log to metadata store, as the present member; or a text that says how its log is damaged. */
async function openMember(
  options: ClusterLogOptions,
  { identity, metadata, onlyVoter, ages: register }: Files,
  closers: Closers,
): Promise<Pick<ClusterLog, "hub" | "opening" | "ages" | "suspend"> | string> {
  const isNew = identity.present.state === "new";
  if (!isNew) await requireMetadataGroup(metadata, identity.present);
  const wal = await openWal(options, identity);
  if (typeof wal === "string") return wal;
  const closersBefore = closers.length;
  closers.push(() => wal.wal.close());
  const own = openPeerHub({ network: options.network ?? noNetwork, cluster: options.cluster, member: identity.member });
  let opening: OpeningChain | undefined;
  const configuration = (): Configuration | undefined => opening?.engines.group(metadataGroup)?.configuration;
  const ages = new RollbackCheck({
    hub: own,
    clock: options.clock,
    register,
    tag: options.random.uint32(),
    durableFrames: () => wal.wal.durableFrames,
    isMember: () => identity.present.state === "member",
    members: () => {
      const present = configuration();
      return present === undefined ? undefined : membersOf(present);
    },
    isAlone: async (member) => {
      const { voters = [] } = configuration() ?? {};
      const isOnlyVoter = voters.length === 1 && voters.some((voter) => nodeOf(voter) === nodeOf(member));
      return isOnlyVoter || (await keepsAlone(metadata, identity.present, member));
    },
    onFatal: options.onFatal,
    isBelieved: believesDisk(options),
    hasPeers: options.network !== undefined,
  });
  closers.push(() => Promise.resolve(ages.close()));
  const { hub } = ages;
  try {
    const opened = await openClusterChain(options, hub, { wal, file: metadata, identity, onlyVoter });
    opening = opened;
    closers.push(() => opened.close());
    // What the chains name is there, or this node's part of it is lost: found out before anybody relies on it.
    // A disk that was set back may name what is gone, or away, and the others tell such a member nothing newer.
    if (opening.isKnown && !isNew) await Promise.race([opening.opened, ages.setBack]);
    opening.opened.catch(() => undefined);
    return { hub, opening, ages, suspend: (reason) => wal.wal.suspend(reason) };
  } catch (error) {
    // Sound to the write-ahead log, but not what the engine or the chain has written: lost all the same.
    if (isNew || !isDamage(error) || opening?.isOfService(error) === true) throw error;
    while (closers.length > closersBefore) await closers.pop()?.();
    return error.message;
  }
}

const noNetwork: Network = { listen: () => undefined, send: () => undefined, peers: () => [] };

/** Tests only. */
function believesDisk({ failpoints }: ClusterLogOptions): boolean {
  return failpoints?.cluster === "set-back-disk-believed" || failpoints?.cluster === "rejoin-under-old-identity";
}

/** Clusters of the first version kept their chain in each node's own file. */
async function requireMetadataGroup(file: MetadataStore, identity: ClusterIdentity): Promise<void> {
  if ((await file.get(formerChainKey(identity))) === undefined) return;
  const what = "the data directory is that of a cluster made by an earlier version, which had no metadata group";
  const advice =
    "make it the first node of a new cluster (quipu cluster recover --data DIR --yes), and let empty ones join";
  throw new QuipuError("INVALID_CONFIGURATION", `${what}. Stop all nodes, then ${advice}.`);
}

/** Register of the chain in the file of a cluster's node, in the first version. */
export function formerChainKey({ generation, attempt }: ClusterIdentity): string {
  return `chain/0/${generation}.${attempt}`;
}

/** A metadata file that does not decode is put out of the way: with it went the identity. */
export async function openMetadata(options: {
  readonly disk: Disk;
  readonly onFatal: (error: unknown) => void;
}): Promise<{ readonly metadata: MetadataStore; readonly damage: string | undefined }> {
  const { disk, onFatal } = options;
  let damage: string | undefined;
  for (;;) {
    if (!(await disk.exists(clusterMetadataDirectory))) await disk.makeDirectory(clusterMetadataDirectory);
    await disk.syncDirectory(".");
    try {
      return { metadata: await fileMetadataStore(disk, clusterMetadataDirectory, onFatal), damage };
    } catch (error) {
      if (damage !== undefined || !isDamage(error)) throw error;
      damage = error.message;
      await setAside(disk, clusterMetadataDirectory);
    }
  }
}

/** Makes sure that the register holds an identity. Returns what is wrong with the disk that it is a new one for. */
async function identify(
  options: ClusterLogOptions,
  identity: IdentityRegister,
  metadataDamage: string | undefined,
): Promise<string | undefined> {
  const { cluster, node, bootstrap, random, failpoints } = options;
  const found = await identity.load();
  if (found !== undefined) {
    if (found.cluster === cluster && found.node === node) return undefined;
    const text = `the data directory is that of node ${found.node} of cluster ${found.cluster}, not of node ${node} of ${cluster}`;
    throw new QuipuError("INVALID_CONFIGURATION", text);
  }
  const hasLog = await isUsed(options.disk, clusterWalDirectory);
  const damage = metadataDamage ?? (hasLog ? "there is a log, but nothing that says whose" : undefined);
  const initialMembers = bootstrap.type === "found" ? bootstrap.initialMembers : [];
  const isInitialMember = bootstrap.type === "found" && damage === undefined;
  invariant(
    !isInitialMember || initialMembers.includes(node),
    `node ${node} is not among the initial members ${initialMembers.join()}`,
  );
  const isOld = isInitialMember || failpoints?.cluster === "rejoin-under-old-identity";
  const generation = isOld ? 0 : newGeneration(random, undefined);
  const fresh = { incarnation: 0, state: "new", attempt: 0, startsAfter: 0 } as const;
  await identity.store({ cluster, node, generation, ...fresh, initialMembers: isOld ? initialMembers : [] });
  return damage;
}

/** The log is lost, wholly or in part: whatever this member has promised, it no longer knows. */
async function becomeAnother(options: ClusterLogOptions, identity: IdentityRegister): Promise<void> {
  const { present } = identity;
  if (options.failpoints?.cluster === "rejoin-under-old-identity") await identity.store({ ...present, state: "new" });
  else {
    const generation = newGeneration(options.random, present.generation);
    await identity.store({
      ...present,
      generation,
      state: "new",
      initialMembers: [],
      startsAfter: 0,
      shards: undefined,
    });
  }
}
