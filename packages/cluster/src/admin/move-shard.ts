/** Implements `quipu shards move`: stores the new placement, and waits while the controllers move the shard. */
import { z } from "zod";
import { isMoving, type Placement, replicasMax } from "../topology/placement.ts";
import { cancelledMove } from "../topology/shard-life.ts";
import { refuse } from "../topology/state.ts";
import type { AdminContext } from "./admin-context.ts";
import { adminOperation, nameField, shardField } from "./operation.ts";

/** Places the shard's replicas on exactly these nodes. The first one should lead. */
export const moveShard = adminOperation({
  type: "moveShard",
  fields: { shard: shardField, to: z.array(nameField).min(1).max(replicasMax) },
  runsOn: ["cluster", "datastore"],
  isResumable: true,
  async run({ shard, to }, admin) {
    const { topology, clock } = admin;
    const untilMs = admin.deadlineMs();
    const nodes = to.map((name) => admin.registered(name).node);
    const away = nodes.filter((each) => !admin.nodes.running.includes(each)).map(admin.nameOf);
    if (away.length > 0) throw refuse(`${away.join(" and ")} cannot be reached, so it cannot copy shard ${shard}`);
    await topology.change({ type: "moveShard", shard, nodes, reason: "an operator moved it", nowMs: clock.wallMs() });
    await admin.waitFor(untilMs, `shard ${shard} is being moved`, () => whyMoving(admin, shard));
    const { nodes: reached, reason } = topology.state.placementOf(shard);
    if (topology.map?.hasEnded(shard) === true)
      throw refuse(`shard ${shard} was merged into another shard in the meantime`);
    // The planner may have added replicas since.
    if (!nodes.every((node) => reached.includes(node)) || (reason === cancelledMove && reached.length > nodes.length))
      throw refuse(`shard ${shard} has since been assigned to other nodes: ${reason}`);
    const wanted = topology.replicas;
    const fewer = `. The cluster's replica count is ${wanted}, so the planner will add the missing replicas unless it is off`;
    return { text: `shard ${shard} has its replicas on ${to.join(", ")}${to.length < wanted ? fewer : ""}` };
  },
});

/** Describes what the move of a shard is waiting for. Undefined if it does not move, or has ended. */
export function whyMoving({ topology, nodes: { running }, nameOf }: AdminContext, shard: number): string | undefined {
  const placement = topology.placementOf(shard);
  if (!isMoving(placement) || topology.map?.hasEnded(shard) === true) return undefined;
  return moveText(placement, nameOf, (node) => running.includes(node));
}

/** Describes what a move is waiting for, for operators. */
export function moveText(
  { phase, nodes, leaving }: Placement,
  nameOf: (node: number) => string,
  isRunning: (node: number) => boolean,
): string {
  const names = (of: readonly number[]): string => of.map(nameOf).join(", ");
  const away = nodes.filter((node) => !isRunning(node));
  if (phase === "copying" && away.length > 0) {
    return `${names(away)} cannot receive it; start or repair ${away.length === 1 ? "it" : "them"} (see quipu status), or move the shard to other nodes`;
  }
  if (phase === "copying") return `copying the data to any of ${names(nodes)} that lacks it`;
  return leaving.length > 0
    ? `finishing the requests in progress on ${names(leaving)}`
    : "removing the old replicas from the log";
}
