/**
 * The log backend of a node with an own log. Opens the files in the data directory, from the identity to the virtual logs. A
 * node that has lost its log is told apart from a new one, and rejoins as a new member.
 */
import { type Configuration, membersOf, nodeOf } from "@quipu/consensus";
import { clusterText, type Disk, invariant, type Network, QuipuError } from "@quipu/core";
import {
  fileMetadataStore,
  type LogFailpoint,
  type MetadataStore,
  openPeerHub,
  setAside,
  type WriteAheadLog,
} from "@quipu/log";
import type { WriteGate } from "@quipu/shard";
import { type Rollback, RollbackCheck } from "../disk-rollback/rollback-check.ts";
import { WatermarkRegister } from "../disk-rollback/watermark-register.ts";
import { type ClusterChainOptions, openClusterChain, type OpeningChain } from "../logs/cluster-chain.ts";
import { clusterWalDirectory, isLogDamage, isUsed, openWal, type WalOptions } from "../logs/node-wal.ts";
import { hasOnlyCopy, onlyVoterDamage, OnlyVoterRegister, onlyVoterRolledBack } from "../logs/only-voter.ts";
import { metadataGroup } from "../metadata/group-numbers.ts";
import { clusterMetadataDirectory, IdentityRegister, newGeneration } from "../metadata/identity.ts";
import { KnownClusterRegister } from "../metadata/known-cluster.ts";
import { newestWithMetadata } from "../metadata/register-names.ts";
import { type LogBackend, mutedWhileOut } from "./log-backend.ts";

/** The way in which a node without an identity enters a cluster: it bootstraps one (`create`), or joins one. */
export type ClusterBootstrap =
  /** Creates a new cluster. `initialMembers` has node numbers, includes this node, and is the same on all of them. */
  { readonly type: "create"; readonly initialMembers: readonly number[] } | { readonly type: "join" };

export interface ClusterLogOptions extends ClusterChainOptions, WalOptions {
  /** The network to other nodes. Undefined if this node is alone and no other can join while this process runs. */
  network?: Network | undefined;
  readonly cluster: number;
  readonly node: number;
  /** Used only if the disk has no identity. An initial member that lost its disk has to join. */
  readonly bootstrap: ClusterBootstrap;
  readonly gate?: WriteGate | undefined;
  /** Tests only. */
  readonly failpoints?: NonNullable<ClusterChainOptions["failpoints"]> & { readonly log?: LogFailpoint };
}

/** The log backend of a cluster node, with its identity, its connections to peers, and its groups. */
export interface ClusterLog extends LogBackend {
  readonly identity: IdentityRegister;
  readonly opening: OpeningChain;
  readonly files: { readonly wal: WriteAheadLog; readonly metadata: MetadataStore };
  /** The damage that made this node rejoin under a new generation at this start. Undefined if there was none. */
  readonly damage: string | undefined;
  /** The addresses of the cluster's nodes, stored for the next start. */
  readonly known: KnownClusterRegister;
  /** The check of whether other nodes have seen a later state of this disk, which means that it was rolled back. */
  readonly rollbackCheck: Pick<RollbackCheck, "rollback" | "settled">;
  /**
   * Handles a rolled-back disk: closes the log, and makes the next open use a new member id. Rejects with LOG_CORRUPT
   * if no other node has the lost data.
   */
  leaveMember(found: Rollback): Promise<void>;
}

/** The parts of a {@link ClusterLog} that exist as soon as the files are open. */
type OpenFiles = Pick<
  ClusterLog,
  "identity" | "known" | "hub" | "opening" | "files" | "damage" | "rollbackCheck" | "suspend"
>;

/** The functions that close everything opened so far, in case of a failure. */
type Closers = (() => Promise<void>)[];

/**
 * Opens the log backend of a cluster node. Rejects with INVALID_CONFIGURATION if the directory belongs to another node
 * or cluster.
 */
export async function openClusterLog(options: ClusterLogOptions): Promise<ClusterLog> {
  const closers: Closers = [];
  const close = async (): Promise<void> => {
    for (let closer = closers.pop(); closer !== undefined; closer = closers.pop()) await closer();
  };
  try {
    const opened = await open(options, closers);
    const leaveMember = async ({ text, isOnlyCopy }: Rollback): Promise<void> => {
      const metadata = closers.shift();
      await close();
      try {
        if (isOnlyCopy) throw onlyVoterRolledBack(text);
        await becomeNewMember(options, opened.identity, opened.files.metadata);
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
      nextIdentity: async (above) => ({ node: identity.member, incarnation: await identity.raiseIncarnation(above) }),
      leaveMember,
      close,
    };
  } catch (error) {
    await close().catch(() => undefined);
    throw error;
  }
}

async function open(options: ClusterLogOptions, closers: Closers): Promise<OpenFiles> {
  const { metadata, damage: metadataDamage } = await openMetadata(options);
  closers.push(async () => metadata.close?.());
  const identity = new IdentityRegister(metadata);
  let damage = await identify(options, identity, metadataDamage);
  const onlyVoter = new OnlyVoterRegister(metadata);
  await onlyVoter.load();
  const rollbackCheck = new WatermarkRegister(metadata, options.clock);
  await rollbackCheck.load();
  // Ignore a failed write, as on a full disk: the other nodes report their watermarks again.
  closers.push(() => rollbackCheck.close().catch(() => undefined));
  const known = new KnownClusterRegister(metadata);
  await known.load();
  const files = { identity, metadata, onlyVoter, rollbackCheck };
  let member = await openMember(options, files, closers);
  if (typeof member === "string") {
    const isOnlyCopy = onlyVoter.isOnlyVoter(identity.present) || (await hasOnlyCopy(metadata, identity.present));
    if (isOnlyCopy) throw onlyVoterDamage(member);
    damage = member;
    await becomeNewMember(options, identity, metadata);
    member = await openMember(options, files, closers);
    invariant(typeof member !== "string", "a newly created log is damaged");
  }
  return { identity, known, ...member, damage };
}

interface Files {
  readonly identity: IdentityRegister;
  readonly metadata: MetadataStore;
  readonly onlyVoter: OnlyVoterRegister;
  readonly rollbackCheck: WatermarkRegister;
}

/**
 * Opens everything from the write-ahead log to the metadata store as the current member. If its log is damaged, returns
 * a description of the damage instead.
 */
async function openMember(
  options: ClusterLogOptions,
  { identity, metadata, onlyVoter, rollbackCheck: register }: Files,
  closers: Closers,
): Promise<Pick<ClusterLog, "hub" | "opening" | "files" | "rollbackCheck" | "suspend"> | string> {
  const isNew = identity.present.state === "new";
  const wal = await openWal(options, identity);
  if (typeof wal === "string") return wal;
  const closersBefore = closers.length;
  closers.push(() => wal.closeWithCopy());
  const { network = noNetwork, cluster, gate } = options;
  const own = openPeerHub({ network, cluster, member: identity.member, mutes: mutedWhileOut(gate) });
  let opening: OpeningChain | undefined;
  const configuration = (): Configuration | undefined => opening?.engines.group(metadataGroup)?.configuration;
  const rollbackCheck = new RollbackCheck({
    hub: own,
    clock: options.clock,
    monitor: options.monitor,
    register,
    tag: options.random.uint32(),
    durableFrames: () => wal.durableFrames,
    isMember: () => identity.present.state === "member",
    members: () => {
      const present = configuration();
      return present === undefined ? undefined : membersOf(present);
    },
    isAlone: async (member) => {
      const { voters = [] } = configuration() ?? {};
      const isOnlyVoter = voters.length === 1 && voters.some((voter) => nodeOf(voter) === nodeOf(member));
      return isOnlyVoter || (await hasOnlyCopy(metadata, identity.present, member));
    },
    onFatal: options.onFatal,
    trustsDisk: options.failpoints?.cluster === "rolled-back-disk-trusted",
    hasPeers: options.network !== undefined,
  });
  closers.push(() => Promise.resolve(rollbackCheck.close()));
  const { hub } = rollbackCheck;
  try {
    const opened = await openClusterChain(options, hub, { wal, file: metadata, identity, onlyVoter });
    opening = opened;
    closers.push(() => opened.close());
    // Wait until the segments in the chains are open, so that lost data is found before anything relies on it. Stop
    // waiting if the disk was rolled back: it may name segments that are deleted or unreachable, and other nodes send
    // no updates to such a member.
    if (opening.isKnown && !isNew) await Promise.race([opening.opened, rollbackCheck.rollback]);
    opening.opened.catch(() => undefined);
    return {
      hub,
      opening,
      files: { wal, metadata },
      rollbackCheck,
      suspend: (reason) => wal.suspend(reason),
    };
  } catch (error) {
    // If the write-ahead log is intact but the data of an engine or chain in it is not, the log also counts as lost.
    if (isNew || !isLogDamage(error)) throw error;
    while (closers.length > closersBefore) await closers.pop()?.();
    return error.message;
  }
}

const noNetwork: Network = { listen: () => undefined, send: () => undefined, peers: () => [] };

/**
 * Opens the node's metadata file. A file that does not decode is moved aside, which loses the node's identity; `damage`
 * then says why.
 */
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
      if (damage !== undefined || !isLogDamage(error)) throw error;
      damage = error.message;
      await setAside(disk, clusterMetadataDirectory);
    }
  }
}

/**
 * Loads the node's identity, or creates one. If a new identity is needed because the disk is damaged, returns the
 * damage.
 */
async function identify(
  options: ClusterLogOptions,
  identity: IdentityRegister,
  metadataDamage: string | undefined,
): Promise<string | undefined> {
  const { cluster, node, bootstrap, random } = options;
  const found = await identity.load(options.featureLevelMax);
  if (found !== undefined) {
    if (found.cluster === cluster && found.node === node) return undefined;
    const text = `the data directory belongs to node ${found.node} of cluster ${clusterText(found.cluster)}, not to node ${node} of ${clusterText(cluster)}`;
    throw new QuipuError("INVALID_CONFIGURATION", text);
  }
  const hasLog = await isUsed(options.disk, clusterWalDirectory);
  const damage = metadataDamage ?? (hasLog ? "there is a log, but the node identity is missing" : undefined);
  const initialMembers = bootstrap.type === "create" ? bootstrap.initialMembers : [];
  const isInitialMember = bootstrap.type === "create" && damage === undefined;
  invariant(
    !isInitialMember || initialMembers.includes(node),
    `J3: node ${node} is not among the initial members ${initialMembers.join()}`,
  );
  const generation = isInitialMember ? 0 : newGeneration(random, undefined);
  const fresh = { incarnation: 0, state: "new", startsAfter: 0 } as const;
  await identity.store({ cluster, node, generation, ...fresh, initialMembers: isInitialMember ? initialMembers : [] });
  return damage;
}

/**
 * Gives the node a new member id after it has lost all or part of its log, because the old member no longer knows what
 * it has promised.
 */
async function becomeNewMember(
  options: ClusterLogOptions,
  identity: IdentityRegister,
  file: MetadataStore,
): Promise<void> {
  const present = { ...identity.present, formerGeneration: await newestWithMetadata(file, identity.present) };
  const generation = newGeneration(options.random, present.generation);
  await identity.store({ ...present, generation, state: "new", initialMembers: [], startsAfter: 0, shards: undefined });
}
