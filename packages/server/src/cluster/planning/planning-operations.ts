/** Executes operators' requests to the planner and the autoscaler, on the node that leads the cluster. */
import type { ClusterNode } from "@quipu/cluster";
import { type Clock, clusterNodesMax, QuipuError } from "@quipu/core";
import type { ClusterAnswer } from "../../api/cluster-requests.ts";
import { changePlanning, type Planning, planningOf } from "../../api/planning-entry.ts";
import type { LeftMachine, MachineOrder, PlanningRequest } from "../../api/planning-requests.ts";
import { registryOf } from "../../api/node-registry.ts";

export async function operatePlanning(
  node: ClusterNode,
  request: PlanningRequest,
  clock: Pick<Clock, "wallMs">,
): Promise<ClusterAnswer> {
  if (request.type === "planner") {
    const { isPaused } = request;
    await changePlanning(node.handler, (present) => ({ ...present, isPaused }));
    return { text: isPaused ? "the planner moves and splits nothing from now on" : "the planner is at work" };
  }
  if (request.type === "replicas") return await setReplicas(node, request.count);
  if (request.type === "machine") {
    const { machine, isOwed } = request;
    await changePlanning(node.handler, (present) => withMachine(present, machine, isOwed));
    return { text: `the machine of ${machine.name} ${isOwed ? "is to be given back" : "was given back"}` };
  }
  if (request.type === "order") {
    const nodeRegistry = registryOf(node.machine) ?? { nodes: [], nextNode: 0 };
    await changePlanning(node.handler, (present) => withOrder(present, request, nodeRegistry, clock.wallMs()));
    return { text: request.isOver ? "no machine is expected" : "a machine may be asked for" };
  }
  const { limits } = request;
  if (limits === null) {
    await changePlanning(node.handler, (present) => ({ ...present, autoscale: null }));
    return { text: "the cluster does not say any more how many nodes it wants" };
  }
  const { min, max, calmSeconds } = limits;
  if (min > max) throw refuse(`--min ${min} is above --max ${max}`);
  const replicas = node.placements?.replicas ?? 1;
  if (min < replicas) throw refuse(`a shard has ${replicas} replicas, so --min has to be ${replicas} at least`);
  await changePlanning(node.handler, (present) => withLimits(present, { min, max, calmMs: calmSeconds * 1_000 }));
  return {
    text: `the cluster says how many nodes it wants, from ${min} to ${max}: quipu cluster autoscale, quipu_nodes_wanted`,
  };
}

async function setReplicas({ placements, machine }: ClusterNode, count: number): Promise<ClusterAnswer> {
  if (placements === undefined) throw refuse("these are external-log nodes, and each has all data");
  const { autoscale, isPaused } = planningOf(machine);
  if (autoscale !== null && autoscale.min < count) {
    const advice = `quipu cluster autoscale --min ${count} --max ${Math.max(count, autoscale.max)}`;
    throw refuse(`the cluster may shrink to ${autoscale.min} nodes, too few for ${count} replicas. First: ${advice}`);
  }
  await placements.setReplicas(count);
  const what = `each shard gets ${count} ${count === 1 ? "replica" : "replicas"}, or as many as there are nodes`;
  return {
    text: `${what}; ${isPaused ? "first: quipu cluster planner on" : "quipu shards shows what is in progress"}`,
  };
}

function withLimits(present: Planning, order: Omit<NonNullable<Planning["autoscale"]>, "wish">): Planning {
  return { ...present, autoscale: { ...order, wish: present.autoscale?.wish ?? null } };
}

function withMachine(present: Planning, machine: LeftMachine, isOwed: boolean): Planning {
  const others = (present.machines ?? []).filter(({ name }) => name !== machine.name);
  if (isOwed && others.length >= clusterNodesMax) {
    throw refuse(`the provider has not taken back ${others.length} machines, and the cluster remembers no more`);
  }
  return { ...present, machines: isOwed ? [...others, machine] : others };
}

/** The part of the node registry that machine orders depend on. */
export interface OrderRegistry {
  readonly nodes: readonly { readonly node: number }[];
  readonly nextNode: number;
}

/**
 * Records or cancels a provisioner's order for a machine. Throws PRECONDITION_FAILED if a node has just joined, or if
 * another provisioner's order is still open.
 */
export function withOrder(
  present: Planning,
  { id, newest, waitSeconds, isOver }: MachineOrder,
  { nodes, nextNode }: OrderRegistry,
  nowMs: number,
): Planning {
  const { order } = present;
  if (isOver) return order?.id === id ? { ...present, order: undefined } : present;
  if (nodes.some(({ node }) => node > newest)) {
    throw new QuipuError("PRECONDITION_FAILED", "a node has just joined the cluster, which may need no other one");
  }
  const waitMs = waitSeconds * 1_000;
  // An expiry far in the future is ignored: it means that an earlier leader's clock was wrong.
  const isAwaited = order !== undefined && order.untilMs > nowMs && order.untilMs < nowMs + 2 * waitMs;
  if (isAwaited && order.id !== id && order.nextNode === nextNode) {
    const until = new Date(order.untilMs).toISOString();
    const text = `another run of quipu cluster autoscale has asked for a machine, whose node has not joined yet. If none joins, the next one is asked for at ${until}`;
    throw new QuipuError("PRECONDITION_FAILED", text);
  }
  return { ...present, order: { id, nextNode, untilMs: nowMs + waitMs } };
}

function refuse(message: string): QuipuError {
  return new QuipuError("INVALID_ARGUMENT", message);
}
