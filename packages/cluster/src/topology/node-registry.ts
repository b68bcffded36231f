/**
 * The node registry: the nodes that belong to the cluster, with their numbers and peer addresses.
 *
 * The registry does not say which nodes vote; the log's configuration does. It says which nodes may connect, under
 * which number and at which address.
 */
import { generationMax } from "@quipu/consensus";
import { type Frozen, nodeNumberMax, QuipuError } from "@quipu/core";
import { z } from "zod";

const nodeStates = ["joining", "active", "draining", "decommissioning", "leaving"] as const;

/** The state of a node. node-life.ts has the meaning of each, and the transitions. */
export type NodeState = (typeof nodeStates)[number];

const addressSchema = z.object({ host: z.string(), port: z.number().int() });

const count = z.number().int().min(0);

/** The process of a node in a datastore (datastore-nodes.ts). */
export type NodeProcess = Frozen<z.infer<typeof processSchema>>;

const processSchema = z.object({
  /** Random. Together with the node's number, it makes the member id. */
  generation: count.max(generationMax),
  /** The memory that its shards may take. */
  memoryBytes: count,
  featureLevelMax: count,
  /** The lowest number that no other registered node had. It names the node's file in the archive, so those stay few. */
  seat: count,
  /** The number of times that a peer has suspected it, and whether it has yet to refute the last suspicion. */
  suspicions: count,
  isSuspected: z.boolean(),
  /** Set while it is sick, or has dropped out because it is full. It then leads only what no other node can. */
  isAside: z.literal(true).optional(),
});

export type RegisteredNode = Frozen<z.infer<typeof nodeSchema>>;

const nodeSchema = z.object({
  name: z.string(),
  node: z.number().int().min(1).max(nodeNumberMax),
  address: addressSchema,
  /** The node's labels as `key=value`, sorted. */
  labels: z.array(z.string()).optional(),
  state: z.enum(nodeStates),
  /** Set while a node that has never served is draining or departing. A cancellation makes it `joining` again. */
  wasJoining: z.literal(true).optional(),
  /** Counts the completed replacements of its machine. Absent if there were none. */
  replacements: z.number().int().optional(),
  /** Set while the node is departing only to be replaced: the address of the machine that takes its place. */
  replacedAt: addressSchema.optional(),
  /** Only in a datastore. */
  process: processSchema.optional(),
});

export type NodeRegistry = Frozen<z.infer<typeof registrySchema>>;

export const registrySchema = z.object({
  /** Oldest first. */
  nodes: z.array(nodeSchema),
  /** Counts the nodes that were ever added, from 1. It is the number of the next one, until the numbers wrap around. */
  nextNode: z.number().int().min(1),
});

/** Returns the node number for a value of {@link NodeRegistry.nextNode}. After the highest number comes 1 again. */
export function nodeNumberAt(count: number): number {
  return 1 + ((count - 1) % nodeNumberMax);
}

/** True if a number is `from`, or follows it within half a circle. */
export function isNumberFrom(node: number, from: number): boolean {
  return (node - from + nodeNumberMax) % nodeNumberMax < nodeNumberMax / 2;
}

export function nodeNamed(nodeRegistry: NodeRegistry | undefined, name: string): RegisteredNode | undefined {
  return nodeRegistry?.nodes.find((node) => node.name === name);
}

export function nodeNumbered(nodeRegistry: NodeRegistry | undefined, number: number): RegisteredNode | undefined {
  return nodeRegistry?.nodes.find(({ node }) => node === number);
}

/** Returns a node's name, for messages. */
export function nameIn(nodeRegistry: NodeRegistry | undefined, number: number): string {
  return nodeNumbered(nodeRegistry, number)?.name ?? `node ${number}`;
}

export function hasNeverServed({ state, wasJoining }: RegisteredNode): boolean {
  return state === "joining" || wasJoining === true;
}

/** True if the node is being removed or replaced. */
export function isDeparting({ state }: RegisteredNode): boolean {
  return state === "decommissioning" || state === "leaving";
}

/** True if the node gets no replicas, votes or leaderships. A node that is being replaced keeps its placements. */
export function isDraining(node: RegisteredNode): boolean {
  return node.state === "draining" || (isDeparting(node) && node.replacedAt === undefined);
}

/** Returns the error for a request that needs the registry before the leader has written it. */
export function noRegistry(): QuipuError {
  return new QuipuError("OVERLOADED", "the cluster is new and has no node registry yet; retry in a moment");
}

/** Returns the start of the error message for an unknown node name. The provisioner matches on it. */
export function unknownNodeText(name: string): string {
  return `no node in the cluster is named ${name}`;
}
