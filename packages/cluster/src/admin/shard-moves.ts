/**
 * Moves shards at an operator's request. Runs on the leader of the metadata group. A call that times out rejects with
 * the reason, and calling it again resumes the work.
 */
import { drainPlan, hasReplicaOn, isMoving, place, type Placement } from "../topology/placement.ts";
import { onEveryNode } from "../topology/topology.ts";
import type { AdminContext } from "./admin-context.ts";
import { splitText } from "./membership-checks.ts";
import { refuse } from "./refusal.ts";

/** Moves the shard's replicas to `nodes`, the first of which becomes its leader. Resolves when the move is complete. */
export async function moveTo(
  admin: AdminContext,
  shard: number,
  nodes: readonly number[],
  untilMs: number,
): Promise<void> {
  const { node, topology, clock } = admin;
  if (!node.shards.map.shards.includes(shard))
    throw refuse(`the cluster has no shard ${shard}; quipu shards lists them`);
  if (shard === 0) throw onEveryNode();
  const { running } = admin.nodes;
  const away = nodes.filter((each) => !running.includes(each)).map(admin.nameOf);
  if (away.length > 0) throw refuse(`${away.join(" and ")} cannot be reached, so it cannot copy shard ${shard}`);
  requireStaying(admin, nodes);
  const request = { nodes, reason: "an operator moved it", nowMs: clock.wallMs() };
  await topology.changePlacement(shard, (present) => place(present, request));
  // A drain of one of these nodes may have begun concurrently.
  for (const each of nodes) if (topology.draining.includes(each)) await moveAway(admin, each);
  requireStaying(admin, nodes);
  await admin.waitFor(untilMs, "INDOUBT", `shard ${shard} is being moved`, () => unmoved(admin, shard));
}

function requireStaying({ topology, nameOf }: AdminContext, nodes: readonly number[]): void {
  const draining = nodes.filter((each) => topology.draining.includes(each));
  if (draining.length === 0) return;
  const what = `${draining.map(nameOf).join(" and ")} ${draining.length === 1 ? "is" : "are"} being drained`;
  throw refuse(`${what}. Choose other nodes, or first: quipu cluster drain NAME --cancel`);
}

/** Throws INVALID_ARGUMENT unless other nodes can take the replicas and the leaders of this one. */
export function requireTargets(admin: AdminContext, node: number): void {
  plannedMoves(admin, node);
  const others = admin.nodes.running.filter((each) => each !== node);
  if (others.length === 0 || others.some((each) => !admin.topology.draining.includes(each))) return;
  const what = `${others.map(admin.nameOf).join(" and ")} ${others.length === 1 ? "is" : "are"} drained, so no node is left to lead`;
  throw refuse(`${what}. Remove drained nodes, or give one back: quipu cluster drain NAME --cancel`);
}

function plannedMoves(admin: AdminContext, node: number): ReadonlyMap<number, readonly number[]> {
  const { draining, replicas } = admin.topology;
  const targets = admin.nodes.running.filter((each) => each !== node && !draining.includes(each));
  return drainPlan({ node, placements: new Map(listedPlacements(admin)), targets, replicas, nameOf: admin.nameOf });
}

/** Chooses other nodes for all replicas that the node has or is about to get. */
export async function moveAway(admin: AdminContext, node: number): Promise<void> {
  for (const [shard, nodes] of plannedMoves(admin, node)) {
    const request = { nodes, reason: `${admin.nameOf(node)} is drained`, nowMs: admin.clock.wallMs() };
    await admin.topology.changePlacement(shard, (now) => (now.nodes.includes(node) ? place(now, request) : now));
  }
}

/** Returns the shards whose placement lists the node. It must not leave the cluster until they have moved. */
export function placedOn(admin: AdminContext, node: number): readonly number[] {
  if (admin.failpoint === "leaves-with-its-shards") return [];
  return listedPlacements(admin).flatMap(([shard, placement]) => (hasReplicaOn(placement, node) ? [shard] : []));
}

/** Describes a move or a split that has to end before the node can be stopped. Undefined if there is none. */
export function whyStillPlaced(admin: AdminContext, node: number): string | undefined {
  // Also wait for the first move of a shard: it begins without a check of its log, which may still need a removed node.
  const first = listedPlacements(admin).find(([, placement]) => placement.settled.group === 0 && isMoving(placement));
  const left = placedOn(admin, node)[0] ?? first?.[0];
  if (left === undefined) return splitText(admin.node);
  return `shard ${left}: ${unmoved(admin, left) ?? `it still has a replica on ${admin.nameOf(node)}`}`;
}

function unmoved(admin: AdminContext, shard: number): string | undefined {
  const placement = admin.topology.placementOf(shard);
  const { running } = admin.nodes;
  return isMoving(placement) ? moveText(placement, admin.nameOf, (node) => running.includes(node)) : undefined;
}

/** Returns the shards that are not on all nodes, with their placements. */
function listedPlacements({ node, topology }: AdminContext): readonly (readonly [number, Placement])[] {
  const all = node.shards.map.shards.map((shard) => [shard, topology.placementOf(shard)] as const);
  return all.filter(([, { isEverywhere }]) => !isEverywhere);
}

/** Describes what a move is waiting for, for operators. */
export function moveText(
  { nodes, leaving, isCopied }: Placement,
  nameOf: (node: number) => string,
  isRunning: (node: number) => boolean,
): string {
  const names = (of: readonly number[]): string => of.map(nameOf).join(", ");
  const away = nodes.filter((node) => !isRunning(node));
  if (!isCopied && away.length > 0) {
    return `${names(away)} cannot be reached; start ${away.length === 1 ? "it" : "them"}, or move the shard to other nodes`;
  }
  if (!isCopied) return `the data is copied to each of ${names(nodes)} that lacks it`;
  return leaving.length > 0
    ? `the requests in progress on ${names(leaving)} are being answered`
    : "the old replicas are removed from the log";
}
