/**
 * Recovers from the permanent loss of a quorum: reads the data directories of
 * surviving nodes, and writes that of a new cluster with one node (docs/design/backup.md#recovery).
 */
import { firstPositionAboveLost, readStoppedNode, type StoppedNode } from "@quipu/cluster";
import { memberOf } from "@quipu/consensus";
import { type Disk, invalidConfiguration, invariant, InvariantViolation } from "@quipu/core";
import { featureLevelMin, jumpOverLostChanges, type Jumps } from "@quipu/state";
import { retainedFilesOf, StateStore, writeCheckpoint } from "@quipu/store";
import { type ReplayOptions, withSubject } from "../replay/replay.ts";
import { NewCluster, type NewClusterPorts } from "../restore/new-cluster.ts";
import { bestCopies, copiesOn, type SurvivingCopies } from "./surviving-copies.ts";

/** The data directory of a stopped node. */
export interface RecoverySource {
  /** What error messages call it. */
  readonly name: string;
  readonly disk: Disk;
}

export interface RecoveryOptions extends Pick<ReplayOptions, "acceptsDivergence" | "warn"> {
  /** True if the stored state of a source is used although its log is lost. */
  readonly acceptsLogLoss?: boolean | undefined;
}

/** What a new cluster would have. */
export interface RecoveryPlan extends SurvivingCopies, Pick<StoppedNode, "inherited"> {
  /** The node of the first source. The new cluster's only node gets its name and its number. */
  readonly first: StoppedNode;
  /** True if the sources are a majority of the voters, and have their logs, so the old cluster may still start. */
  readonly isMajority: boolean;
  /** True if the sources have every replica of every shard, with its log, so that no acknowledged change can be missing. */
  readonly isComplete: boolean;
  /** Closes the files of the sources. */
  close(): Promise<void>;
}

/**
 * Replays the shards of all sources. Rejects with INVALID_CONFIGURATION if one has nothing to recover or belongs to another
 * cluster, and with LOG_CORRUPT or STORE_CORRUPT if its data is damaged.
 */
export async function planRecovery(
  sources: readonly RecoverySource[],
  { acceptsDivergence, acceptsLogLoss, warn }: RecoveryOptions = {},
): Promise<RecoveryPlan> {
  const nodes: StoppedNode[] = [];
  const copies: SurvivingCopies[] = [];
  const opened = sources.map(({ name, disk }) => ({ name, store: new StateStore(readOnly(disk)) }));
  const close = async (): Promise<void> => void (await Promise.all(opened.map(({ store }) => store.close())));
  try {
    for (const { name, store } of opened) {
      try {
        const node = await readStoppedNode(store.disk, acceptsLogLoss);
        if (node.logLoss !== undefined) warn?.(`${name}: ${node.logLoss}. ${lostWithLog}`);
        for (const earlier of nodes) requirePeer(node, earlier);
        nodes.push(node);
        const found = await copiesOn(node, store, { acceptsDivergence, warn: (text) => warn?.(`${name}: ${text}`) });
        const detached = found.detached.map((each) => ({ ...each, error: withSubject(name, each.error) }));
        copies.push({ ...found, detached });
      } catch (error) {
        throw withSubject(name, error);
      }
    }
    const [first] = nodes;
    invariant(first !== undefined, "a recovery has no source");
    const best = bestCopies(copies, { acceptsDivergence, warn });
    const latest = latestOf(first, nodes);
    const withLog = nodes.filter(({ logLoss }) => logLoss === undefined).map(({ identity }) => identity);
    const voting = withLog.filter(({ node, generation }) => latest.voters.includes(memberOf(node, generation)));
    const isMajority = 2 * voting.length > latest.voters.length && best.shards.every((each) => !each.lacksRest);
    const replicas = best.map.shards.flatMap((shard) => latest.replicasOf(shard).nodes);
    const isComplete = isMajority && replicas.every((replica) => withLog.some(({ node }) => node === replica));
    return { ...best, first, inherited: latest.inherited, isMajority, isComplete, close };
  } catch (error) {
    await close();
    throw error;
  }
}

const lostWithLog =
  "Only its stored state is used. After a clean shutdown, that includes everything the node had applied. Otherwise, the writes since its last " +
  "checkpoint are LOST, unless another node has them. Set --skip higher than the count of numbers that an ONLYUP counter could have issued since then.";

function requirePeer({ identity: { cluster, node } }: StoppedNode, { identity: earlier }: StoppedNode): void {
  if (cluster === earlier.cluster && node !== earlier.node) return;
  const whose = `node ${node} of cluster ${cluster.toString(16)}`;
  const needed = `another node of cluster ${earlier.cluster.toString(16)}`;
  throw invalidConfiguration(`the data directory belongs to ${whose}, not to ${needed}`);
}

/** Returns the node with the latest topology. A newer registry is of no use if `first` has been removed from it. */
function latestOf(first: StoppedNode, nodes: readonly StoppedNode[]): StoppedNode {
  return nodes
    .filter(({ inherited }) => inherited.registry?.nodes.some(({ node }) => node === first.identity.node) === true)
    .reduce((best, other) => {
      // As in an election, the later term counts first: a deposed leader may have a longer log.
      const lead = other.lastEntry.term - best.lastEntry.term || other.lastEntry.index - best.lastEntry.index;
      return lead > 0 ? other : best;
    }, first);
}

/**
 * Fills an empty data directory, and resolves to the id of its cluster. This uses up the plan. Rejects with
 * INVALID_CONFIGURATION if a shard is missing, or the directory is not empty. Unless the plan is complete, each shard jumps
 * over the changes that it may lack.
 */
export async function recoverInto(
  plan: RecoveryPlan,
  ports: NewClusterPorts,
  jumps: Omit<Jumps, "jumpsTo" | "rules">,
): Promise<number> {
  const { map, shards, elsewhere, first, inherited } = plan;
  if (elsewhere.length > 0) {
    const which = elsewhere.map(({ shard, nodes }) => `shard ${shard} (on node ${nodes.join(", node ")})`);
    const next = "Add the data directory of a node that has it to --from";
    throw invalidConfiguration(`the data lacks ${which.join("; ")}. ${next}`);
  }
  const { store } = ports;
  const cluster = await NewCluster.begin(ports, first.identity);
  const jumpsTo = firstPositionAboveLost(Math.max(...shards.map(({ machine }) => machine.appliedLsn)));
  const lists = shards.map(({ machine }) => machine.rules.list);
  const rules = lists.reduce((newest, list) => (list.version > newest.version ? list : newest));
  // A split child has a higher number than its parent, and is stored first.
  for (const { shard, machine, store: source } of shards.toReversed()) {
    machine.abandonMerge();
    // Nothing else runs in this process, so it needs no pauses.
    if (!plan.isComplete) Array.from(jumpOverLostChanges(machine, map.slotsOf(shard), { ...jumps, jumpsTo, rules }));
    const files = retainedFilesOf(machine).map(({ file }) => file);
    const pins = store.pin();
    await store.import(files, (file) => source.chunksOf(file), pins);
    machine.markUnstored();
    await writeCheckpoint(store, shard, machine, { logStart: cluster.logStartAbove(shard, machine) });
    pins.release();
  }
  const levels = shards.map(({ machine }) => machine.featureLevel);
  const featureLevel = Math.max(first.identity.featureLevel ?? featureLevelMin, ...levels);
  return await cluster.finish(map, featureLevel, { inherited, known: first.known });
}

/** Returns a view of a disk on which any attempt to write is a bug. */
function readOnly(disk: Disk): Disk {
  const refuse = (path: string): never => {
    throw new InvariantViolation(`B6: a recovery writes to ${path} of a source`);
  };
  return {
    async open(path, { create }) {
      const file = await (create === "no" ? disk.open(path, { create }) : refuse(path));
      const write = (): never => refuse(path);
      return {
        write,
        writeNow: write,
        writeAndSync: write,
        sync: write,
        read: (into, position) => file.read(into, position),
        readNow: (into, position) => file.readNow(into, position),
        size: () => file.size(),
        close: () => file.close(),
      };
    },
    list: (directory) => disk.list(directory),
    exists: (path) => disk.exists(path),
    makeDirectory: refuse,
    rename: refuse,
    remove: refuse,
    // Nothing relies on what a crash would leave of a source.
    syncDirectory: () => Promise.resolve(),
  };
}
