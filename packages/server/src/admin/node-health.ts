/**
 * Summarizes the health of a node in one sentence, and tells whether it accepts changes. `quipu status` and `/readyz`
 * use it. It needs only the node's status, so every program with that status gets the same result.
 */
import type { ClusterPeerStatus, ClusterShardStatus, ClusterStatus, NodeStatus, StandbyStatus } from "@quipu/cluster";
import { type ErrorCode, type NodePart, sicknessText, writeWatchName } from "@quipu/core";
import { droppedOutText, refusedKeysText } from "./shortage-texts.ts";

export interface NodeHealth {
  /** False if the node refuses or delays some changes. */
  readonly acceptsChanges: boolean;
  /** A message for the operator: the problem and what to do, or that there is none. */
  readonly sentence: string;
  /** The reason why the node accepts no requests. Undefined while it is ready. */
  readonly code?: ErrorCode;
}

/**
 * The archive lag above which there is a warning. A new cluster needs some seconds for its first backup, and a store
 * may be briefly unavailable.
 */
const archiveLagMsMax = 60_000;

const overloadedText =
  "The server is rejecting writes because they arrive faster than it can store them. Reduce the load, or check its disk.";

/** True if the cluster should have an archive, but its recent changes could not be restored from it. */
export function isArchiveBehind({ archive, settings, follows, replacedAt, ready }: NodeStatus): boolean {
  if (!ready || follows !== undefined || replacedAt !== undefined) return false;
  return archive === undefined ? settings?.values["archive"] !== undefined : archive.lagMs > archiveLagMsMax;
}

/** Returns a sentence for each problem that clients do not notice. */
export function warningsOfStatus(status: NodeStatus): readonly string[] {
  const { settings, cluster } = status;
  const others = (cluster?.nodes ?? []).filter(
    (node) => node.name !== cluster?.name && node.differingSettings !== undefined,
  );
  const differing = [...new Set(others.flatMap(({ differingSettings = [] }) => differingSettings))].join(", ");
  const ofOthers = `The cluster setting ${differing} conflicts with the configuration of ${names(others)}. Run quipu status there for details.`;
  return [
    ...(isArchiveBehind(status) || hasArchiveProblem(status) ? [archiveText(status)] : []),
    ...(settings?.warnings ?? []),
    ...(others.length === 0 ? [] : [ofOthers]),
    ...controllerWarnings(status),
    ...clockWarnings(status),
  ];
}

/** A clock may differ from log time by this much. A smaller difference disappears within a minute. */
const clockOffsetMsMax = 5_000;

function clockWarnings({ shards }: NodeStatus): readonly string[] {
  const offsetMs = shards.map(({ clockOffsetMs }) => clockOffsetMs).find((ms) => Math.abs(ms) > clockOffsetMsMax);
  if (offsetMs === undefined) return [];
  const difference = `This machine's clock is ${Math.round(Math.abs(offsetMs) / 1000)} s ${offsetMs > 0 ? "ahead of" : "behind"} log time`;
  const ifRight =
    offsetMs > 0
      ? "windows and grants end late: restart with --trust-clock"
      : "windows and grants end early until the two meet";
  return [`${difference}, which governs expiry. If the clock is wrong, correct it. If it is right, ${ifRight}.`];
}

function controllerWarnings({ controllers = [], cluster }: NodeStatus): readonly string[] {
  const own = controllers
    .filter(({ needsAttention }) => needsAttention)
    .map(
      ({ name, failingMs, lastError }) =>
        `The controller "${name}" has been failing for ${Math.round(failingMs / 1000)} s: ${lastError}.`,
    );
  const others = (cluster?.nodes ?? []).flatMap(({ name, isReachable, failingControllers: failing = [] }) =>
    name === cluster?.name || !isReachable
      ? []
      : failing.map((each) => `The controller "${each}" keeps failing on ${name}. Run quipu status there for details.`),
  );
  return [...own, ...others];
}

/** True if the archive has a problem. A missing first backup does not count, since a new cluster is still making it. */
function hasArchiveProblem({ archive }: NodeStatus): boolean {
  if (archive === undefined || archive.problem === null) return false;
  return archive.readAgoMs === null || archive.restorableUntilMs !== null;
}

function archiveText({ archive }: NodeStatus): string {
  if (archive === undefined) return "This node is not archiving.";
  const { restorableUntilMs, lagMs, readAgoMs, problem } = archive;
  if (readAgoMs === null) return `This node cannot read the archive: ${problem ?? "its location is not responding"}.`;
  const what =
    restorableUntilMs === null
      ? "Nothing can be restored from the archive"
      : `The archive is ${Math.round(lagMs / 1000)} s behind, so a restore would only reach ${new Date(restorableUntilMs).toISOString()}`;
  return `${what}: ${problem ?? "see the node logs for the cause"}.`;
}

export function healthOf(status: NodeStatus): NodeHealth {
  const warnings = status.ready ? warningsOfStatus(status) : controllerWarnings(status);
  const health = healthOfService(status, warnings.length === 0);
  const { name: own, nodes = [] } = status.cluster ?? {};
  const out = nodes.flatMap((node) => (node.name === own ? undefined : droppedOutText(node, node.name)) ?? []);
  return { ...health, sentence: joined([health.sentence, ...out, ...warnings, ...upgradeTexts(status)]) };
}

/** A sentence that ends with a command has no period, so it gets one if another sentence follows. */
function joined(sentences: readonly string[]): string {
  return sentences.reduce((text, next) => `${text}${text.endsWith(".") ? "" : "."} ${next}`);
}

function upgradeTexts({ ready, cluster }: NodeStatus): readonly string[] {
  const isUnfinished = ready && cluster !== null && (cluster.featureLevel ?? Infinity) < cluster.featureLevelMax;
  return isUnfinished ? ["An upgrade is in progress. To see the next step, run: quipu cluster upgrade"] : [];
}

/** Returns the health without warnings. `isWell` is true if there are none, so that the sentence may say "healthy". */
function healthOfService(status: NodeStatus, isWell: boolean): NodeHealth {
  const { cluster, ready, overloaded, notice } = status;
  const lost = cluster === null ? undefined : majorityLost(cluster, isKeptByNodes(status));
  if (status.stopping === true)
    return refusing("SHUTTING_DOWN", "The server is stopping. Send new requests to another node.");
  // A removed node cannot reach the others, but that does not mean that they have a problem.
  if (!ready && cluster?.removal !== undefined) return refusing("NOT_READY", removedText(cluster.removal));
  if (lost !== undefined) return ready ? { acceptsChanges: false, sentence: lost } : refusing("NOQUORUM", lost);
  const damaged = cluster === null ? undefined : damagedLogText(cluster);
  if (damaged !== undefined)
    return ready ? { acceptsChanges: false, sentence: damaged } : refusing("NOT_READY", damaged);
  const own = cluster?.nodes.find(({ name }) => name === cluster.name);
  if (cluster !== null && own?.sickness !== undefined) {
    const what = sicknessText(own.sickness, "this server");
    return refusing("NOT_READY", `T${what.slice(1)}. ${adviceFor(cluster, [own])}`);
  }
  const out = own && droppedOutText(own, "This server");
  if (out !== undefined) return refusing("NOT_READY", out);
  const stopped = stoppedHealth(status);
  if (stopped !== undefined) return ready ? stopped : refusing("REPLICA_STOPPED", stopped.sentence);
  if (!ready) {
    // A node that has dropped out still votes on the metadata, so only the shards lack a majority.
    const lacking = cluster?.nodes.some(isOut) === true ? shardLost(cluster, isKeptByNodes(status)) : undefined;
    if (lacking !== undefined) return refusing("NOQUORUM", lacking);
    const what = waitingForOf(status);
    return refusing("NOT_READY", what === null ? "The server is starting." : `The server is waiting for ${what}.`);
  }
  if (status.follows !== undefined) return { acceptsChanges: false, sentence: followingText(status.follows) };
  if (status.replacedAt !== undefined) return { acceptsChanges: false, sentence: replacedText(status.replacedAt) };
  if (status.controllers?.some(({ name, needsAttention }) => name === writeWatchName && needsAttention) === true)
    return { acceptsChanges: false, sentence: "The datastore rejected recent writes." };
  const stuck =
    cluster === null
      ? undefined
      : (shardLost(cluster, isKeptByNodes(status)) ?? stalledText(cluster) ?? refusedKeysText(cluster));
  if (stuck !== undefined) return { acceptsChanges: false, sentence: stuck };
  // A stall fills the queues too, so this comes after the causes.
  if (overloaded) return { acceptsChanges: false, sentence: overloadedText };
  const healthy =
    cluster === null
      ? { acceptsChanges: true, sentence: readyText(1, isWell) }
      : healthOfCluster(cluster, isKeptByNodes(status), isWell);
  const health = notice === undefined ? healthy : { ...healthy, sentence: `${healthy.sentence} ${notice}` };
  if (cluster === null) return health;
  const only = health.acceptsChanges ? onlyCopyOf(status, cluster) : undefined;
  return only === undefined ? health : { acceptsChanges: true, sentence: growingText(cluster, only) };
}

/**
 * Returns the only node whose disk has all acknowledged changes, or undefined if more than one disk has them. This
 * happens while a single server grows into a cluster: the new nodes cannot read the log of the engine `local`, and are
 * ready only after they have copied the state.
 */
function onlyCopyOf({ shards }: NodeStatus, { name, nodes }: ClusterStatus): string | undefined {
  if (nodes.length === 1) return undefined;
  const ready = nodes.filter(({ isReady }) => isReady);
  const isOnOneDisk = shards.some(({ chain }) => {
    const isLocalNow = chain.at(-1)?.engine === "local";
    return isLocalNow || (ready.length < 2 && chain.some(({ engine }) => engine === "local"));
  });
  return isOnOneDisk ? (ready[0]?.name ?? name) : undefined;
}

/**
 * Describes one replica that has stopped at a record, preferring this node's own. Returns undefined if there is none.
 */
function stoppedHealth({ stoppedReplicas: all = [], shards, cluster }: NodeStatus): NodeHealth | undefined {
  const [first] = all;
  if (first === undefined) return undefined;
  const { shard, position, command, what, damage } = first;
  const stopped = all.filter((each) => each.shard === shard).map(({ node }) => node);
  const replicas = cluster?.shards.find((each) => each.shard === shard)?.replicas ?? [];
  const isLeft = ({ name, isReachable }: ClusterPeerStatus): boolean =>
    isReachable && replicas.includes(name) && !stopped.includes(name);
  const left = cluster?.nodes.filter(isLeft) ?? [];
  const others = new Set(all.map((each) => each.shard).filter((each) => each !== shard));
  const more = others.size === 0 ? "" : ` Replicas of ${shardNames([...others])} have also stopped.`;
  const where = cluster === null || cluster.nodes.length === 1 ? "" : ` on ${stopped.join(", ")}`;
  const stop = `stopped shard ${shard}${where} at position ${position}, in ${what}`;
  const problem = damage === undefined ? `A bug ${stop}.` : `A damaged file ${stop}: ${damage}.`;
  if (left.length > 0) {
    const acceptsChanges = !shards.some(({ isStopped }) => isStopped);
    return { acceptsChanges, sentence: `${problem} It is waiting for a copy of the state from ${names(left)}.${more}` };
  }
  const cure = damage === undefined ? "Install a version that fixes the bug" : "Restore a backup (quipu restore)";
  const todo =
    command === null
      ? `This cannot be voided. ${cure}.`
      : `${cure}, or skip the command: quipu shards void ${shard} ${command}`;
  return { acceptsChanges: false, sentence: `${problem}${more} ${todo}` };
}

function growingText({ nodes }: ClusterStatus, only: string): string {
  const others = nodes.filter(({ name }) => name !== only);
  const unreachable = others.filter(({ isReachable }) => !isReachable);
  const todo = unreachable.length === 0 ? "" : ` Start ${names(unreachable)}, or check the network.`;
  return `The cluster is accepting writes, but until ${names(others)} ${is(others)} ready, only ${only} has all the data on disk.${todo}`;
}

function followingText({ endpoint, lagMs, problem, isPromoting }: StandbyStatus): string {
  if (isPromoting) return "This standby is being promoted and will accept writes shortly.";
  const lag = lagMs === null ? "" : `, ${(lagMs / 1000).toFixed(1)} s behind`;
  if (problem === null) return `This cluster follows ${endpoint}${lag}. It is read-only.`;
  const todo = "If that cluster is permanently lost, promote this one: quipu cluster promote-standby";
  return `This cluster currently cannot follow ${endpoint}${lag}: ${problem}. ${todo}`;
}

function replacedText(since: string): string {
  return `This cluster's standby was promoted at ${since}. This cluster rejects writes, watches and all reads except stale reads. Send clients to the other cluster.`;
}

function removedText(removal: string): string {
  return `This server is not serving clients: ${removal}. Stop it. To rejoin, start it with an empty data directory.`;
}

function readyText(nodes: number, isWell: boolean): string {
  if (!isWell) return `The ${nodes === 1 ? "server" : "cluster"} is accepting writes, but needs attention.`;
  return nodes === 1
    ? "The server is healthy: it is accepting reads and writes."
    : `The cluster is healthy: ${nodes === 2 ? "both" : `all ${nodes}`} nodes are ready.`;
}

function refusing(code: ErrorCode, sentence: string): NodeHealth {
  return { acceptsChanges: false, sentence, code };
}

/** True if the nodes store the log themselves by consensus, not in a datastore or on a single disk. */
function isKeptByNodes({ engine }: NodeStatus): boolean {
  return engine === "raft" || engine === "multi-paxos";
}

function votersOf({ nodes }: ClusterStatus): readonly ClusterPeerStatus[] {
  return nodes.filter(({ membership }) => membership === "voter");
}

function majorityOf(count: number): number {
  return Math.floor(count / 2) + 1;
}

const recoverText = "stop all nodes and run quipu cluster recover --from DIR";

/** Returns an error text if the majority is lost and needed, otherwise undefined. */
function majorityLost(cluster: ClusterStatus, isNeeded: boolean): string | undefined {
  const voters = votersOf(cluster);
  const away = voters.filter(({ isReachable }) => !isReachable);
  const needed = majorityOf(voters.length);
  const reached = voters.length - away.length;
  if (!isNeeded || voters.length === 0 || reached >= needed) return undefined;
  return (
    `The cluster cannot accept writes: ${cluster.name} can reach ${reached} of ${voters.length} voters, but needs ${needed}. ` +
    `Start ${names(away)}, or check the network. If the data is permanently lost: ${recoverText}`
  );
}

const adviceByPart: Readonly<Record<NodePart, string>> = {
  disk: "Check that disk",
  process: "Give that process more CPU or memory",
  network: "Check its network",
  datastore: "Check its network",
};

/** Returns the cures for the sick ones among `nodes`. A replacement needs a datastore, or a majority that is well. */
function adviceFor(cluster: ClusterStatus, nodes: readonly ClusterPeerStatus[]): string {
  const well = cluster.nodes.map((node) => (node.sickness === undefined ? node : { ...node, isReady: false }));
  const canReplace = cluster.datastore !== undefined || nodesToSpare({ ...cluster, nodes: well }) >= 0;
  const cures = new Set(nodes.flatMap(({ sickness }) => (sickness ? adviceByPart[sickness.part] : [])));
  return [...cures].map((cure) => `${cure}${canReplace ? ", or replace the node" : ""}.`).join(" ");
}

/** Returns the end of a sentence that names some nodes: the sicknesses among them, and what to do. */
function whySick(cluster: ClusterStatus, nodes: readonly ClusterPeerStatus[]): string {
  const sick = sicknesses(nodes);
  return sick.length === 0 ? "." : `: ${sick.join("; ")}. ${adviceFor(cluster, nodes)}`;
}

/** Returns the nodes that have a shard. Those that are about to give it up, and that no longer vote, do not count. */
function replicasOf({ nodes }: ClusterStatus, { replicas, move }: ClusterShardStatus): readonly ClusterPeerStatus[] {
  return nodes.filter(({ name }) => (move?.phase === "releasing" ? move.to : replicas).includes(name));
}

/** Describes the shards that have no leader, and too few reachable replicas to elect one. */
function shardLost(cluster: ClusterStatus, isKeptHere: boolean): string | undefined {
  const recovering = cluster.shards.find(({ recoversFrom }) => recoversFrom !== undefined);
  if (recovering !== undefined) return recoveringText(cluster, recovering);
  const lost = cluster.shards.flatMap((each) => {
    if (each.isMajorityLost === true) return [{ shard: each.shard, away: [] }];
    const replicas = replicasOf(cluster, each);
    const away = replicas.filter((node) => !node.isReachable || isOut(node));
    const hasMajority = replicas.length - away.length >= majorityOf(replicas.length);
    return each.leader !== null || away.length === 0 || hasMajority ? [] : [{ shard: each.shard, away }];
  });
  if (!isKeptHere || lost.length === 0) return undefined;
  const away = cluster.nodes.filter((node) => lost.some((each) => each.away.includes(node)));
  const which = `${shardNames(lost.map(({ shard }) => shard))} ${have(lost)}`;
  const first = lost[0]?.shard;
  const command = first === 0 ? recoverText : `quipu shards recover ${first}`;
  const [out, down] = [away.filter(isOut), away.filter((node) => !isOut(node))];
  const cures = [
    ...(down.length === 0 ? [] : [`Start ${names(down)}, or check the network.`]),
    ...(out.length === 0 ? [] : [`Free up space on ${names(out)}.`]),
  ];
  const todo =
    away.length === 0
      ? "Too many nodes came back without their data. To continue with the remaining data"
      : `${cures.join(" ")} If the data is permanently lost`;
  return `Some writes are being rejected because ${which} no majority. ${todo}: ${command}`;
}

function damagedLogText({ shards }: ClusterStatus): string | undefined {
  const damaged = shards.filter(({ isLogDamaged }) => isLogDamaged).map(({ shard }) => shard);
  if (damaged.length === 0) return undefined;
  const what = `${shardNames(damaged)} ${have(damaged)} a damaged log in the datastore, and no reachable replica is past the damage`;
  const todo = "Undo the deletion or change, or restore a backup into an empty datastore (quipu restore)";
  return `Some writes are being rejected because ${what}. ${todo}.`;
}

function isOut({ shortage }: ClusterPeerStatus): boolean {
  return shortage?.effect === "droppedOut";
}

function recoveringText({ nodes }: ClusterStatus, { shard, recoversFrom }: ClusterShardStatus): string {
  const isAway = !nodes.some(({ name, isReachable }) => name === recoversFrom && isReachable);
  const todo = `, which is unreachable. Start it, or use another copy: quipu shards recover ${shard}`;
  return `Some writes are being rejected because shard ${shard} is being recovered from the copy on ${recoversFrom}${isAway ? todo : "."}`;
}

/** Describes the shards for which changes have been waiting on nodes that are well themselves, and the known causes. */
function stalledText(cluster: ClusterStatus): string | undefined {
  const waiting = cluster.nodes.filter(({ stalledShards, sickness }) => stalledShards && sickness === undefined);
  const stalled = cluster.shards.filter(({ shard }) => waiting.some((node) => node.stalledShards?.includes(shard)));
  if (stalled.length === 0) return undefined;
  const replicas = cluster.nodes.filter((node) => stalled.some((each) => replicasOf(cluster, each).includes(node)));
  const away = replicas.filter(({ isReachable }) => !isReachable);
  const causes = [...sicknesses(replicas), ...(away.length === 0 ? [] : [`${names(away)} ${is(away)} unreachable`])];
  const unknown = cluster.datastore === undefined ? "check the node logs" : "check the datastore";
  const which = `${shardNames(stalled.map(({ shard }) => shard))} ${is(stalled)}`;
  const problem = `Some writes are waiting on ${names(waiting)} because ${which} making no progress`;
  return `${problem}: ${causes.join("; ") || unknown}. ${adviceFor(cluster, replicas)}`.trimEnd();
}

function sicknesses(nodes: readonly ClusterPeerStatus[]): readonly string[] {
  return nodes.flatMap(({ name, sickness }) => (sickness === undefined ? [] : sicknessText(sickness, name)));
}

/**
 * Returns how many more nodes may fail, whichever they are, while every shard still accepts changes. It is negative if one
 * does not any more.
 */
export function nodesToSpare(cluster: ClusterStatus): number {
  const spare = (nodes: readonly ClusterPeerStatus[]): number =>
    nodes.filter(({ isReachable, isReady }) => isReachable && isReady).length -
    (cluster.datastore === undefined ? majorityOf(nodes.length) : 1);
  if (cluster.datastore !== undefined) return spare(cluster.nodes);
  // A shard on all nodes has the voters of the cluster, and its other replicas do not count.
  const isPlaced = ({ length }: readonly ClusterPeerStatus[]): boolean => length > 0 && length < cluster.nodes.length;
  const ofShards = cluster.shards.map((shard) => replicasOf(cluster, shard)).filter(isPlaced);
  return Math.min(...[votersOf(cluster), ...ofShards].map(spare));
}

/** In a datastore, no number of nodes is too small. A shard only needs one node, and clients a way to it. */
function healthInDatastore(cluster: ClusterStatus, isWell: boolean): NodeHealth {
  const { name, nodes, shards, planning } = cluster;
  const waiting = (why: string): NodeHealth => ({
    acceptsChanges: false,
    sentence: `Some writes are waiting because ${why}`,
  });
  const orphans = shards.filter(({ replicas }) => replicas.length === 0).map(({ shard }) => shard);
  if (orphans.length > 0)
    return waiting(
      `no node has enough free memory for ${shardNames(orphans)}. No data is lost. Start a node with enough memory.`,
    );
  const away = nodes.filter(({ isReachable }) => !isReachable);
  const suspected = nodes.filter(({ isSuspected }) => isSuspected);
  const inState = (wanted: ClusterPeerStatus["state"]): readonly ClusterPeerStatus[] =>
    nodes.filter((node) => node.state === wanted && !suspected.includes(node));
  const unlinked = inState(undefined).filter((node) => away.includes(node));
  const unready = inState(undefined).filter((node) => !away.includes(node) && !node.isReady);
  const told: readonly (readonly [readonly ClusterPeerStatus[], string])[] = [
    [suspected.filter(({ state }) => state !== "joining"), "suspected to be down and about to be evicted"],
    [suspected.filter(({ state }) => state === "joining"), "starting but not responding: down, or short of CPU"],
    [unlinked, `unreachable from ${name}: check the network, --peer-port and --advertise`],
    [unready, "not ready"],
    [inState("joining"), "starting"],
    [inState("stopping"), "stopping"],
  ];
  const remarks = told.flatMap(([some, text]) => (some.length === 0 ? [] : `${names(some)} ${is(some)} ${text}`));
  const isAway = (replica: string): boolean => away.some((node) => node.name === replica);
  const far = shards.filter(({ replicas }) => replicas.every(isAway)).map(({ shard }) => shard);
  if (far.length > 0)
    return waiting(`${name} cannot reach any node that has ${shardNames(far)}: ${remarks.join("; ")}.`);
  const single = shards.filter(({ replicas }) => replicas.length === 1).map(({ shard }) => shard);
  if (single.length > 0 && Math.min(planning.replicas ?? 1, nodes.length) > 1)
    remarks.push(
      `${shardNames(single)} ${have(single)} only one replica, so a failure would pause writes for several seconds`,
    );
  if (remarks.length > 0)
    return {
      acceptsChanges: true,
      sentence: `The cluster is accepting writes, but ${remarks.join("; ")}${whySick(cluster, nodes)}`,
    };
  return { acceptsChanges: true, sentence: relayOf({ name, nodes }) ?? readyText(nodes.length, isWell) };
}

function healthOfCluster(cluster: ClusterStatus, isKeptHere: boolean, isWell: boolean): NodeHealth {
  if (cluster.datastore !== undefined) return healthInDatastore(cluster, isWell);
  const leaderless = isKeptHere ? cluster.shards.filter(({ leader }) => leader === null).map(({ shard }) => shard) : [];
  if (leaderless.length > 0) {
    const which = cluster.shards.length === 1 ? "the cluster has" : `${shardNames(leaderless)} ${have(leaderless)}`;
    return {
      acceptsChanges: false,
      sentence: `Some writes are waiting because ${which} no leader. An election is in progress.`,
    };
  }
  const voters = votersOf(cluster);
  const away = cluster.nodes.filter(({ isReachable, isReady }) => !isReachable || !isReady);
  if (away.length === 0) {
    const healthy = readyText(cluster.nodes.length, isWell);
    const advice = isKeptHere ? thirdNodeAdvice(cluster, voters) : "";
    const sentence = relayOf(cluster) ?? `${healthy}${advice}`;
    return { acceptsChanges: true, sentence };
  }
  const serving = voters.filter((voter) => !away.includes(voter)).length;
  const who = serving <= majorityOf(voters.length) ? "the cluster cannot" : "some shards may not";
  const left =
    isKeptHere && (serving <= majorityOf(voters.length) || nodesToSpare(cluster) <= 0)
      ? ` If one more node fails, ${who} accept writes.`
      : "";
  const state = away.every(({ isReachable }) => !isReachable) ? "unreachable" : "not ready";
  return {
    acceptsChanges: true,
    sentence: `The cluster is accepting writes, but ${names(away)} ${is(away)} ${state}${whySick(cluster, away)}${left}`,
  };
}

/** Returns advice if there are fewer than three voters: two cannot elect a leader when they lose contact. */
function thirdNodeAdvice({ nodes, planning }: ClusterStatus, voters: readonly ClusterPeerStatus[]): string {
  if (nodes.length === 1 || voters.length >= 3) return "";
  const followers = nodes.filter((node) => !voters.includes(node));
  if (nodes.length > 2) {
    const drained = followers.find(({ name }) => planning.draining.includes(name));
    const next =
      drained === undefined
        ? "The other nodes will vote once they catch up"
        : `Drained nodes do not vote: add a node, or run quipu cluster drain ${drained.name} --cancel`;
    return ` However, only ${names(voters)} ${voters.length === 1 ? "votes" : "vote"}, so a single failure can stop the cluster. ${next}.`;
  }
  const copies =
    followers.length === 0
      ? "Both nodes vote, so the cluster needs both"
      : `One node votes, and ${names(followers)} follows it`;
  return ` ${copies}. Add a third node to survive a failure.`;
}

/** Describes the nodes that are reachable only through a relay. Returns undefined if there are none. */
function relayOf({ name, nodes }: Pick<ClusterStatus, "name" | "nodes">): string | undefined {
  const far = nodes.filter(({ through }) => through !== null);
  const [first] = far;
  if (first === undefined) return undefined;
  return `The cluster is accepting writes, but ${name} can reach ${names(far)} only through ${first.through}. Check the network between them.`;
}

/** The maximum number of shards that a text names. A cluster may have thousands. */
const namedMax = 5;

function shardNames(shards: readonly number[]): string {
  if (shards.length === 1) return `shard ${shards[0]}`;
  const more = shards.length - namedMax;
  return `shards ${shards.slice(0, namedMax).join(", ")}${more > 0 ? ` and ${more} more` : ""}`;
}

function names(nodes: readonly ClusterPeerStatus[]): string {
  return nodes.map(({ name }) => name).join(", ");
}

const is = (many: readonly unknown[]): string => (many.length === 1 ? "is" : "are");
const have = (many: readonly unknown[]): string => (many.length === 1 ? "has" : "have");

/** Returns a readable description of what the node is waiting for, or null if it serves. */
export function waitingForOf({ waitingFor, cluster }: Pick<NodeStatus, "waitingFor" | "cluster">): string | null {
  return waitingFor ?? cluster?.waitingFor ?? null;
}
