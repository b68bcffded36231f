/**
 * Implements `quipu shards recover`: finds the best copy of a shard that has lost its majority, says what may be lost, and
 * if the operator accepts that, stores the request and waits for the controllers (docs/design/shard-recovery.md).
 */
import { type MemberId, nodeOf } from "@quipu/consensus";
import type { ShardMap } from "@quipu/routing";
import { onlyUpPrefixes, problemOfFloors, problemOfSkip, version2Level } from "@quipu/state";
import { z } from "zod";
import { runningMembers } from "../controllers/node-controller.ts";
import { lacksMergeText } from "../controllers/recovered-state.ts";
import type { ShardCopy } from "../shards/shard-copy.ts";
import { hasReplicaOn, replicaNodes, skipSchema } from "../topology/placement.ts";
import { busy, refuse } from "../topology/state.ts";
import type { AdminContext } from "./admin-context.ts";
import { adminOperation, type RequestOf, shardField } from "./operation.ts";

/** Lets a shard without a majority go on from its best copy. Without `acceptDataLoss`, it only says what that would cost. */
export const recoverShard = adminOperation({
  type: "recoverShard",
  fields: {
    shard: shardField,
    /** How far ONLYUP counters jump ahead. It is required if there are such rules. */
    skip: skipSchema.optional(),
    acceptDataLoss: z.boolean(),
    /** True to go on although missing ONLYUP counters start at 0, as they do until the upgrade from 1.0 is finished. */
    acceptRepeatedNumbers: z.boolean().optional(),
  },
  runsOn: ["cluster", "datastore", "single"],
  isResumable: true,
  async run(request, admin) {
    const { shard, skip = 0, acceptDataLoss } = request;
    const { topology } = admin;
    const untilMs = admin.deadlineMs();
    if (admin.kind === "datastore") throw refuse(inDatastore);
    await topology.sync();
    const { map } = topology;
    if (map?.shards.includes(shard) !== true)
      throw refuse(`the cluster has no shard ${shard}; quipu shards lists them`);
    const { recovery, revision } = topology.placementOf(shard);
    let survivor = recovery?.survivor;
    if (survivor === undefined || !reachableMembers(admin).includes(survivor)) {
      const best = await chooseCopy(admin, map, shard);
      const shards = await withChildren(admin, map, shard, best.member);
      if (!acceptDataLoss) throw refuse(lossText(admin, request, shards, best));
      const problem = problemOfRequest(admin, request);
      if (problem !== undefined) throw refuse(problem);
      survivor = best.member;
      await topology.change({ type: "recoverShards", shards, revision, survivor, position: best.position, skip });
    }
    const name = admin.nameOf(nodeOf(survivor));
    await admin.waitFor(untilMs, `shard ${shard} is being recovered`, () =>
      topology.placementOf(shard).recovery === undefined || topology.map?.hasEnded(shard) === true
        ? undefined
        : `${name} is saving its state; if that fails, quipu status shows why. To use another copy, stop ${name} and run this command again`,
    );
    const next = topology.planning.isPaused
      ? `The planner is off, so add the other replicas yourself: quipu shards move ${shard} --to ${name},…`
      : "The planner will add the other replicas";
    const lost = "Then remove each lost node: quipu cluster drain NAME, followed by quipu cluster remove NAME";
    return { text: `shard ${shard} was recovered and has one replica, on ${name}. ${next}. ${lost}` };
  },
});

export type RecoverShardRequest = RequestOf<typeof recoverShard>;

/** Asks for a node's copy of a shard. The leader sends it to each running replica before a recovery. */
export const shardCopy = adminOperation({
  type: "shardCopy",
  fields: { shard: shardField },
  runsOn: ["cluster"],
  run: async ({ shard }, { node }) => ({ text: "", copy: await node.copyOf(shard) }),
});

export type CopyRequest = RequestOf<typeof shardCopy>;

const inDatastore =
  "this cluster runs on a datastore, which stores every write, so its shards need no majority and no recovery. " +
  "Running nodes automatically take over the shards of lost nodes. If none has room for a shard, start a node that does. " +
  "If a log is damaged, run quipu status for next steps";
const restoreAdvice = "or restore a backup (quipu restore), which rolls the whole cluster back to one point in time";

interface MemberCopy extends ShardCopy {
  readonly member: MemberId;
}

/** Includes the members that are sick or have dropped out, because they still have their copies. */
function reachableMembers(admin: AdminContext): readonly MemberId[] {
  return runningMembers(admin.requireLeader().view, { isSick: () => false }).toSorted((left, right) => left - right);
}

/** Asks the running nodes with a replica. Rejects with OVERLOADED unless all of them answer. */
function copiesOf(admin: AdminContext, shard: number): Promise<readonly MemberCopy[]> {
  const { node, peers, topology } = admin;
  const question: CopyRequest = { type: "shardCopy", shard };
  const ask = async (member: MemberId): Promise<MemberCopy> => {
    const answer = member === node.member ? undefined : await peers.ask(member, question)?.catch(() => undefined);
    const copy = member === node.member ? await node.copyOf(shard) : answer?.copy;
    if (copy !== undefined) return { ...copy, member };
    throw busy(`${admin.nameOf(nodeOf(member))} is running and may have the best copy, but is not responding; retry`);
  };
  const placement = topology.placementOf(shard);
  return Promise.all(
    reachableMembers(admin)
      .filter((member) => hasReplicaOn(placement, nodeOf(member)))
      .map(ask),
  );
}

/** True if the log has a leader, or can elect one. */
function hasMajority(copies: readonly MemberCopy[]): boolean {
  const isMajority = (voters: readonly number[]): boolean =>
    2 * copies.filter(({ member }) => voters.includes(member)).length > voters.length;
  const [latest] = copies.toSorted(latestFirst);
  const canElect = latest !== undefined && latest.voters.length > 0 && latest.voters.every(isMajority);
  return canElect || copies.some(({ hasLeader }) => hasLeader);
}

/** As in an election, the later leader counts first: a deposed one may have a longer log. A state is always committed. */
function latestFirst(left: ShardCopy, right: ShardCopy): number {
  if (left.applied > right.position || right.applied > left.position) return right.position - left.position;
  return right.leader.base - left.leader.base || right.leader.term - left.leader.term || right.position - left.position;
}

/** Resolves to the best copy. Rejects with INVALID_ARGUMENT if the shard needs no recovery, or cannot have one. */
async function chooseCopy(admin: AdminContext, map: ShardMap, shard: number): Promise<MemberCopy> {
  const copies = admin.kind === "single" ? undefined : await copiesOf(admin, shard);
  if (copies === undefined || (admin.topology.placementOf(shard).recovery === undefined && hasMajority(copies)))
    throw refuse(majorityText(admin, shard, copies ?? []));
  const start = `Start ${absentNames(admin, shard)} if any of them still has its data`;
  if (shard === 0)
    throw refuse(
      `shard 0 stores the users and settings of all nodes. ${start}, or stop the cluster and run quipu cluster recover`,
    );
  const [best] = copies.filter(({ position }) => position > 0).sort(latestFirst);
  if (best === undefined) {
    const parent = map.originOf(shard)?.shard ?? 0;
    const isLostToo = parent > 0 && !map.hasEnded(parent) && !hasMajority(await copiesOf(admin, parent));
    const advice = isLostToo
      ? `Recover shard ${parent} first, which may still have its keys`
      : `${start}, ${restoreAdvice}`;
    throw refuse(`no running node has a copy of shard ${shard}. ${advice}`);
  }
  if (map.merged.some(({ target, targetEpoch }) => target === shard && targetEpoch > (best.epoch ?? Infinity)))
    throw refuse(`${lacksMergeText(shard)}. ${start}, ${restoreAdvice}`);
  return best;
}

/**
 * Resolves to the shard and the children that are recovered with it: that of an announced split, and lost ones that are
 * nowhere but in the survivor's copy of their parent.
 */
async function withChildren(admin: AdminContext, map: ShardMap, shard: number, survivor: MemberId): Promise<number[]> {
  const announced = map.splitOf(shard);
  const shards = announced === undefined ? [shard] : [shard, announced.child];
  for (const { child } of map.past.filter((split) => split.shard === shard && !map.hasEnded(split.child))) {
    if (!hasReplicaOn(admin.topology.placementOf(child), nodeOf(survivor))) continue;
    const copies = await copiesOf(admin, child);
    if (copies.some(({ position, hasLeader }) => position > 0 || hasLeader)) continue;
    shards.push(...(await withChildren(admin, map, child, survivor)));
  }
  return shards;
}

/** Tells the operator why a shard with a majority is not recovered. */
function majorityText({ node, nameOf }: AdminContext, shard: number, copies: readonly MemberCopy[]): string {
  const sick = copies.filter(({ member }) => node.isSick(member));
  if (sick.length === 0 || hasMajority(copies.filter((copy) => !sick.includes(copy))))
    return `shard ${shard} has a majority, so it needs no recovery. If it is not serving, quipu status shows why`;
  const names = sick.map(({ member }) => nameOf(nodeOf(member))).join(", ");
  return (
    `shard ${shard} has a majority only with ${names}, which quipu status shows as full or unhealthy. ` +
    "To avoid losing data, give each such node more memory or disk space, or fix its fault. " +
    "To continue without its copy, shut it down and run this command again"
  );
}

function absentNames(admin: AdminContext, shard: number): string {
  const { topology, nameOf } = admin;
  const running = reachableMembers(admin).map(nodeOf);
  const absent = replicaNodes(topology.placementOf(shard)).filter((node) => !running.includes(node));
  return absent.length === 0 ? "its old machines" : absent.map(nameOf).join(", ");
}

/** Returns what is wrong with the jump of ONLYUP counters. The first shard has the rules of all. */
function problemOfRequest({ node, topology }: AdminContext, request: RecoverShardRequest): string | undefined {
  const { skip, acceptRepeatedNumbers } = request;
  const onlyUp = onlyUpPrefixes(node.machine);
  if (typeof skip === "object" && topology.featureLevel < version2Level)
    return "--skip takes no prefix until the upgrade is finished (quipu cluster upgrade --finish). Pass one number";
  const ofFloors =
    acceptRepeatedNumbers === true ? undefined : problemOfFloors(skip ?? {}, onlyUp, topology.featureLevel);
  return problemOfSkip(skip ?? {}, onlyUp) ?? ofFloors;
}

/** Tells the operator what the recovery would do. */
function lossText(
  admin: AdminContext,
  request: RecoverShardRequest,
  shards: readonly number[],
  copy: MemberCopy,
): string {
  const { shard } = request;
  const { member, position, timeMs, transactions } = copy;
  const problem = problemOfRequest(admin, request);
  const name = admin.nameOf(nodeOf(member));
  const absent = absentNames(admin, shard);
  const { map, state } = admin.topology;
  const merge = map?.mergeOf(shard);
  const { split } = state.placementOf(shard);
  // oxlint-disable-next-line no-restricted-globals -- It formats a time, and reads no clock.
  const time = timeMs === 0 ? "" : `, at ${new Date(timeMs).toISOString()}`;
  const open =
    transactions === undefined ? "" : ` The copy has ${transactions} open transactions, which will be resolved.`;
  const ofMerge = merge && `the merge of shard ${merge.source} into shard ${merge.target}`;
  const lines = [
    `shard ${shard} has no majority. Its best copy is on ${name} and ends at position ${position}${time}. If you recover from that copy:`,
    `- Lost: every later write that was acknowledged without ${name}, along with its idempotency key.`,
    `- Partly applied: later cross-shard transactions and holds, which the other shards keep.${open}`,
    `- Its sessions and locks end. Versions and fencing tokens jump ahead, and ONLYUP counters jump by --skip, at most to their maximum.`,
    ...(problem === undefined ? [] : [`- ${problem}.`]),
    ...shards.slice(1).map((child) => `- The same applies to shard ${child}, which is split from it.`),
    ...(split === undefined ? [] : ["- Its split is canceled."]),
    ...(merge?.phase === "copying" ? [`- It cancels ${ofMerge}.`] : []),
    ...(merge?.phase === "certain" ? [`- It completes ${ofMerge}. The latest writes to both shards may be lost.`] : []),
    `- All other copies are deleted, including those on nodes that come back later.`,
    `Nothing was changed. If you can start ${absent} with their data, do that instead, and nothing will be lost.`,
    `Otherwise, make sure they are shut down, because any writes they still acknowledge will also be lost. Then run this command again with --accept-data-loss`,
  ];
  return lines.join("\n");
}
