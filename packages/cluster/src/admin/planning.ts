/** The operations on the planner and the autoscaler: `quipu cluster planner`, `replicas` and `autoscale`. */
import { clusterNodesMax, nodeNumberMax, QuipuError } from "@quipu/core";
import { z } from "zod";
import { isNumberFrom, nodeNumberAt } from "../topology/node-registry.ts";
import { replicasMax } from "../topology/placement.ts";
import { type Planning, type ReleasedMachine, releasedMachineSchema } from "../topology/planning.ts";
import { refuse } from "../topology/state.ts";
import { adminOperation, type RequestOf } from "./operation.ts";

const nodeCount = z.number().int().min(1).max(clusterNodesMax);
const seconds = z.number().int().min(1).max(86_400);

/** Pauses or resumes the planner. A paused planner starts no moves of its own. */
export const pausePlanner = adminOperation({
  type: "planner",
  fields: { isPaused: z.boolean() },
  runsOn: ["cluster", "datastore"],
  async run({ isPaused }, admin) {
    admin.requireInCharge();
    await admin.topology.changePlanning((present) => ({ ...present, isPaused }));
    return { text: isPaused ? "the planner is off and will not move, split or merge shards" : "the planner is on" };
  },
});

/** Sets the number of replicas of each shard. */
export const setReplicas = adminOperation({
  type: "replicas",
  fields: { count: z.number().int().min(1).max(replicasMax) },
  runsOn: ["cluster", "datastore"],
  async run({ count }, admin) {
    admin.requireInCharge();
    const { autoscale, isPaused } = admin.topology.planning;
    if (autoscale !== null && autoscale.min < count) {
      const advice = `quipu cluster autoscale --min ${count} --max ${Math.max(count, autoscale.max)}`;
      throw refuse(
        `the cluster may shrink to ${autoscale.min} nodes, which is too few for ${count} replicas. First run: ${advice}`,
      );
    }
    await admin.topology.setReplicas(count);
    const what = `each shard gets ${count} ${count === 1 ? "replica" : "replicas"}, or one per node if there are fewer nodes`;
    return {
      text: `${what}; ${isPaused ? "to apply this, run: quipu cluster planner on" : "quipu shards shows the progress"}`,
    };
  },
});

/** Makes the autoscaler recommend a number of nodes within these limits. Null turns it off. */
export const autoscale = adminOperation({
  type: "autoscale",
  fields: {
    limits: z
      .object({
        min: nodeCount,
        max: nodeCount,
        /** The time for which fewer nodes must suffice before the autoscaler gives one up. */
        scaleDownSeconds: seconds,
      })
      .nullable(),
  },
  runsOn: ["cluster", "datastore"],
  async run({ limits }, admin) {
    admin.requireInCharge();
    if (limits === null) {
      await admin.topology.changePlanning((present) => ({ ...present, autoscale: null }));
      return { text: "the autoscaler is off" };
    }
    const { min, max, scaleDownSeconds } = limits;
    if (min > max) throw refuse(`--min ${min} is above --max ${max}`);
    const { replicas } = admin.topology;
    if (min < replicas) throw refuse(`each shard has ${replicas} replicas, so --min must be at least ${replicas}`);
    await admin.topology.changePlanning((present) =>
      withLimits(present, { min, max, calmMs: scaleDownSeconds * 1_000 }),
    );
    return {
      text: `the cluster will recommend ${min} to ${max} nodes; see quipu cluster autoscale or the metric quipu_nodes_wanted`,
    };
  },
});

/** Sent by the provisioner: records whether a provider still has to take back the machine of a node that leaves. */
export const recordMachine = adminOperation({
  type: "machine",
  fields: { machine: releasedMachineSchema, isOwed: z.boolean() },
  runsOn: ["cluster"],
  async run({ machine, isOwed }, admin) {
    admin.requireInCharge();
    await admin.topology.changePlanning((present) => withMachine(present, machine, isOwed));
    return { text: `the machine of ${machine.name} ${isOwed ? "is due to be released" : "was released"}` };
  },
});

/**
 * Sent by the provisioner before it asks its provider for a machine. Until a node has joined, no other run of the
 * provisioner may order one. Refused with PRECONDITION_FAILED if another run has done so.
 */
export const orderMachine = adminOperation({
  type: "order",
  fields: {
    /** Identifies the run of the provisioner. The same run may repeat its order. */
    id: z.string().min(1).max(64),
    /**
     * The number of the newest node that the provisioner knows. If there is a newer node, the provisioner has to count the
     * nodes again.
     */
    newest: z.number().int().min(0).max(nodeNumberMax),
    /** The time after which the order expires, and the node is no longer expected. */
    waitSeconds: seconds,
    /** True to cancel the order, because the provider has started no machine. */
    isOver: z.boolean(),
  },
  runsOn: ["cluster"],
  async run(request, admin) {
    admin.requireInCharge();
    const nodeRegistry = admin.topology.registry ?? { nodes: [], nextNode: 0 };
    await admin.topology.changePlanning((present) => withOrder(present, request, nodeRegistry, admin.clock.wallMs()));
    return { text: request.isOver ? "no machine is expected" : "a machine may be requested" };
  },
});

export type MachineOrder = RequestOf<typeof orderMachine>;

function withLimits(present: Planning, order: Omit<NonNullable<Planning["autoscale"]>, "recommendation">): Planning {
  return { ...present, autoscale: { ...order, recommendation: present.autoscale?.recommendation ?? null } };
}

function withMachine(present: Planning, machine: ReleasedMachine, isOwed: boolean): Planning {
  const others = (present.machines ?? []).filter(({ name }) => name !== machine.name);
  if (isOwed && others.length >= clusterNodesMax) {
    throw refuse(`the provider has yet to release ${others.length} machines, and the cluster cannot track any more`);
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
  const last = nodes.at(-1)?.node;
  if (last !== undefined && isNumberFrom(last, nodeNumberAt(newest + 1))) {
    throw new QuipuError("PRECONDITION_FAILED", "a node has just joined the cluster, so another may not be needed");
  }
  const waitMs = waitSeconds * 1_000;
  // An expiry far in the future is ignored: it means that an earlier leader's clock was wrong.
  const isAwaited = order !== undefined && order.untilMs > nowMs && order.untilMs < nowMs + 2 * waitMs;
  if (isAwaited && order.id !== id && order.nextNode === nextNode) {
    // oxlint-disable-next-line no-restricted-globals -- It formats a time, and reads no clock.
    const until = new Date(order.untilMs).toISOString();
    const text = `another run of quipu cluster autoscale requested a machine whose node has not joined yet. If none joins, the next machine will be requested at ${until}`;
    throw new QuipuError("PRECONDITION_FAILED", text);
  }
  return { ...present, order: { id, nextNode, untilMs: nowMs + waitMs } };
}
