/**
 * The node registry: which nodes belong to the cluster, with their numbers and peer addresses. One entry of the replicated state, in
 * the system database, changed by compare-and-set on its version: linearizable, in snapshots and checkpoints like any other.
 *
 * Who votes is not said here but by the log's configuration. The node registry says who may come at all, under which
 * number, and where it is. A number is never given out twice.
 */
import { nodeNumberMax } from "@quipu/consensus";
import type { PeerAddress } from "@quipu/platform/peers/peer-transport";
import type { ReplicaHandler } from "@quipu/shard";
import type { CounterMachine, KeyName } from "@quipu/state";
import { z } from "zod";
import { SystemEntry } from "../common/system-entry.ts";

export interface RegisteredNode {
  readonly name: string;
  readonly node: number;
  readonly address: PeerAddress;
  /** `key=value`, ascending. */
  readonly labels?: readonly string[] | undefined;
  /** It has joined and not served yet. */
  readonly isNew?: boolean | undefined;
}

export interface NodeRegistry {
  readonly nodes: readonly RegisteredNode[];
  /** The next node that is added gets this number. */
  readonly nextNode: number;
}

const registrySchema: z.ZodType<NodeRegistry> = z.object({
  nodes: z.array(
    z.object({
      name: z.string(),
      node: z.number().int().min(1).max(nodeNumberMax),
      address: z.object({ host: z.string(), port: z.number().int() }),
      labels: z.array(z.string()).optional(),
      isNew: z.boolean().optional(),
    }),
  ),
  nextNode: z.number().int().min(1),
});

const entry = new SystemEntry("nodeRegistry", registrySchema);

/** Where the state has it. */
export const registryName: KeyName = entry.name;

/** As of the state of this replica, which may be behind. Undefined: there is none yet. */
export function registryOf(machine: CounterMachine): NodeRegistry | undefined {
  return entry.knownTo(machine);
}

export function nodeNamed(nodeRegistry: NodeRegistry | undefined, name: string): RegisteredNode | undefined {
  return nodeRegistry?.nodes.find((node) => node.name === name);
}

/** Writes the first node registry, where there is none. */
export function createRegistry(handler: ReplicaHandler, nodes: readonly RegisteredNode[]): Promise<void> {
  const nextNode = 1 + nodes.reduce((highest, { node }) => Math.max(highest, node), 0);
  return entry.create(handler, { nodes, nextNode });
}

/** `change` may be called several times; what it throws leaves everything as it was. */
export function changeRegistry(
  handler: ReplicaHandler,
  change: (nodeRegistry: NodeRegistry) => NodeRegistry,
): Promise<NodeRegistry> {
  return entry.change(handler, change);
}
