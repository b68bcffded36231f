/**
 * The node registry: the nodes that belong to the cluster, with their numbers and peer addresses.
 *
 * The registry does not say which nodes vote; the log's configuration does. It says which nodes may connect, under
 * which number and at which address. A node number is never reused.
 */
import { nodeNumberMax } from "@quipu/consensus";
import { type PeerAddress, QuipuError } from "@quipu/core";
import { z } from "zod";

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

export const registrySchema: z.ZodType<NodeRegistry> = z.object({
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

export function nodeNamed(nodeRegistry: NodeRegistry | undefined, name: string): RegisteredNode | undefined {
  return nodeRegistry?.nodes.find((node) => node.name === name);
}

/** Returns the error for a request that needs the registry before the leader has written it. */
export function noRegistry(): QuipuError {
  return new QuipuError("OVERLOADED", "the cluster is new, and has no node registry yet; retry in a moment");
}

/** Returns the start of the error message for an unknown node name. The provisioner matches on it. */
export function unknownNodeText(name: string): string {
  return `no node of the cluster is named ${name}`;
}
