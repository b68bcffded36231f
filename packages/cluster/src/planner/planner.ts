/**
 * The planner: computes the next few moves, splits, merges and leader changes from the current state of the cluster. It is a
 * pure function without memory, so any node can make the next plan, and a step that was lost is simply planned again.
 *
 * Each shard gets at most one step. In order of priority (docs/design/sharding.md#planner):
 *
 *   1. replace lost or missing replicas
 *   2. move shards away from nodes that are nearly full
 *   3. split shards that are too large, and in a datastore prepare for more nodes
 *   4. spread replicas over zones, and take leaders off draining nodes
 *   5. balance the load over the nodes
 *   6. balance the leaders over the nodes
 *   7. if nothing else is to do: split a shard so that the load can be balanced, or merge two
 */
import { planAdmission } from "./admission.ts";
import { Draft, type Plan, sizeLabel } from "./draft.ts";
import { balanceLeaders, leaveDrainingNodes } from "./leaders.ts";
import { planMerge } from "./merges.ts";
import type { PlannerInput } from "./planner-input.ts";
import { defaultPlannerSettings, type PlannerSettings } from "./planner-settings.ts";
import { balanceReplicas, relieveFullNodes, repairReplicas, spreadOverZones } from "./replicas.ts";
import { planSplit, planSplitForBalance } from "./splits.ts";

/** Returns the next steps for a cluster. Plans none unless a majority of its nodes is reachable. */
export function planCluster(input: PlannerInput, settings: PlannerSettings = defaultPlannerSettings): Plan {
  const reachable = input.nodes.filter(({ isAlive, isReachable = isAlive }) => isReachable).length;
  if (reachable * 2 <= input.nodes.length) {
    const text = `only ${reachable} of ${input.nodes.length} nodes can be reached`;
    const remark = `moves are paused because ${text}: the others may only have lost their network`;
    return { steps: [], remarks: [remark], balanceSteps: 0 };
  }
  const draft = new Draft(input, settings);
  remarkUnmetSettings(draft, input.replicas);
  repairReplicas(draft);
  relieveFullNodes(draft);
  planSplit(draft);
  if (input.isInDatastore === true) planAdmission(draft);
  spreadOverZones(draft);
  leaveDrainingNodes(draft);
  const balanceSteps = balance(draft, input);
  return { steps: draft.steps, remarks: draft.remarks, balanceSteps };
}

/** Adds the steps that can wait. Returns the number of moves and leader changes among them. */
function balance(draft: Draft, input: PlannerInput): number {
  const { balanceStepsMax = Infinity } = input;
  // A new node is about to get work, so a balance without it would not last.
  if (balanceStepsMax === 0 || draft.nodes.some(({ availability }) => availability === "new")) return 0;
  const moves = balanceReplicas(draft, balanceStepsMax);
  const handOvers = balanceLeaders(draft, balanceStepsMax - moves);
  planSplitForBalance(draft);
  planMerge(draft, input);
  return moves + handOvers;
}

/** Adds remarks for operators about settings that the cluster cannot meet, and what the planner does instead. */
function remarkUnmetSettings(draft: Draft, replicas: number): void {
  const { nodes, remarks } = draft;
  if (replicas > nodes.length && nodes.length > 1) {
    remarks.push(
      `the replica count is ${replicas}, but the cluster has ${nodes.length} nodes: each shard is on all of them`,
    );
  }
  for (const node of nodes) {
    const { size } = node.labels;
    if (size === undefined || sizeLabel(node) !== undefined) continue;
    remarks.push(`the size of ${node.name} is not a number from 0 to 1000: ${JSON.stringify(size)}; using 1`);
  }
  remarkSingleNodeZones(draft);
}

/**
 * Warns of zones with a single node. With no more zones than replicas, each zone gets a replica of every shard, so that
 * node gets them all.
 */
function remarkSingleNodeZones({ nodes, replicas, remarks }: Draft): void {
  const zones = new Map<string, string[]>();
  for (const { zone, name } of nodes) {
    if (zone !== undefined) zones.set(zone, [...(zones.get(zone) ?? []), name]);
  }
  if (nodes.length <= replicas || zones.size > replicas || zones.size < 2) return;
  for (const [zone, [only, ...others]] of zones) {
    if (others.length > 0) continue;
    remarks.push(`${only} is the only node in zone ${zone}, so it gets a replica of every shard`);
  }
}
