/**
 * The node registry: the nodes that belong to the cluster, with their numbers and peer addresses. It is one entry of
 * the replicated state, in the system database, and is changed by compare-and-set on its version. So it is
 * linearizable, and is part of snapshots and checkpoints like any other entry.
 *
 * The registry does not say which nodes vote; the log's configuration does. It says which nodes may connect, under
 * which number and at which address. A node number is never reused.
 */
import { nodeNumberMax } from "@quipu/consensus";
import type { PeerAddress } from "@quipu/core";
import type { ReplicaHandler } from "@quipu/shard";
import type { CounterMachine, KeyName } from "@quipu/state";
import { z } from "zod";
import { SystemEntry } from "../metadata/system-entry.ts";

export interface RegisteredNode {
  readonly name: string;
  readonly node: number;
  readonly address: PeerAddress;
  /** The node's labels as `key=value`, sorted. */
  readonly labels?: readonly string[] | undefined;
  /** True if the node has joined but has not served yet. */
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

const entry = new SystemEntry("node registry", registrySchema);

/** The key under which the state stores the node registry. */
export const registryName: KeyName = entry.name;

/**
 * Reads the node registry from this replica's state, which may be stale. Returns undefined if there is no registry yet.
 */
export function registryOf(machine: CounterMachine): NodeRegistry | undefined {
  return entry.knownTo(machine);
}

export function nodeNamed(nodeRegistry: NodeRegistry | undefined, name: string): RegisteredNode | undefined {
  return nodeRegistry?.nodes.find((node) => node.name === name);
}

/** Creates the node registry, unless it exists. */
export function createRegistry(handler: ReplicaHandler, nodes: readonly RegisteredNode[]): Promise<void> {
  const nextNode = 1 + nodes.reduce((highest, { node }) => Math.max(highest, node), 0);
  return entry.create(handler, { nodes, nextNode });
}

/**
 * Updates the node registry by compare-and-set. `change` may be called several times. If it throws, nothing is changed.
 */
export function changeRegistry(
  handler: ReplicaHandler,
  change: (nodeRegistry: NodeRegistry) => NodeRegistry,
): Promise<NodeRegistry> {
  return entry.change(handler, change);
}

/** Returns the start of the error message for an unknown node name. The provisioner matches on it. */
export function unknownNodeText(name: string): string {
  return `no node of the cluster is named ${name}`;
}
