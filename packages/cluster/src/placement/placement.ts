/**
 * Which nodes have a replica of a shard, and the steps in which a replica moves. Pure: {@link Placements} stores it.
 *
 *   place ──► nodes copy the data ──► isCopied ──► leaving nodes finish what their clients asked ──► drained
 *                                                                                                      │
 *   forget the replica ◄── settled ◄── the group that keeps the log lets the drained nodes go ◄────────┘
 *
 * Without a placement every node of the cluster has a replica. Shard 0 never has one: it holds the system database.
 */
import { nodeNumberMax } from "@quipu/consensus";
import { QuipuError } from "@quipu/core";

export interface Placement {
  /** Numbers of the nodes that are to have a replica. The first one that is healthy leads. */
  readonly nodes: readonly number[];
  /** Nodes that have to give up their replica. They serve their clients until `isCopied`. */
  readonly leaving: readonly number[];
  /** Nodes that have to give up their replica, and use it no more. They still count in the group that keeps the log. */
  readonly drained: readonly number[];
  /** All of `nodes` have the data and serve. */
  readonly isCopied: boolean;
  /**
   * The log has to go on in a group with a higher number than this: a node that is to have a replica has given up its part in
   * the groups up to here, and must not come back to them without its memory.
   */
  readonly renewAbove: number;
  /** The shard is being split, and does not move meanwhile: its replicas make those of the new shard. */
  readonly isPinned: boolean;
  /** From here on no other node was a member of the group that keeps the log. */
  readonly settled: SettledAt;
  /** For people. */
  readonly reason: string;
  /** When `nodes` changed last, ms since the Unix epoch. */
  readonly sinceMs: number;
}

/** A configuration of a group. */
export interface SettledAt {
  readonly group: number;
  readonly index: number;
}

/** More replicas do not help against failures that come one at a time, and each one slows down appends. */
export const replicasMax = 7;
const reasonLengthMax = 120;

export interface PlaceRequest {
  readonly nodes: readonly number[];
  /** Nodes of the cluster: without a placement all of them have a replica. */
  readonly clusterNodes: readonly number[];
  readonly reason: string;
  readonly nowMs: number;
}

/** The replicas are to be on these nodes. Returns `present` if they are already. */
export function place(present: Placement | undefined, request: PlaceRequest): Placement {
  const { nodes, clusterNodes, reason, nowMs } = request;
  const isValid = nodes.length >= 1 && nodes.length <= replicasMax && new Set(nodes).size === nodes.length;
  if (!isValid) {
    const what = `a shard has 1 to ${replicasMax} replicas, each on another node`;
    throw new QuipuError("INVALID_ARGUMENT", `${what}; asked for nodes ${nodes.join(", ")}`);
  }
  if (present !== undefined && isSame(present.nodes, nodes)) return present;
  if (present?.isPinned === true) {
    throw new QuipuError(
      "OVERLOADED",
      "the shard is being split, and cannot move before that is done; retry in a moment",
    );
  }
  const { leaving = [], drained = [], renewAbove = 0, settled = { group: 0, index: 0 } } = present ?? {};
  const before = [...(present?.nodes ?? clusterNodes), ...leaving];
  return {
    nodes: [...nodes],
    leaving: ascending(before.filter((node) => !nodes.includes(node))),
    drained: drained.filter((node) => !nodes.includes(node)),
    isCopied: false,
    isPinned: false,
    renewAbove,
    settled,
    reason: reason.slice(0, reasonLengthMax),
    sinceMs: Math.max(0, Math.floor(nowMs)),
  };
}

/** Every node that has a replica, or is to get one. */
export function replicaNodes({ nodes, leaving, drained }: Placement): readonly number[] {
  return [...nodes, ...leaving, ...drained];
}

/** Whether the replica of a node that starts is sure to have data, and not about to go. */
export function servesFromStart({ nodes, leaving, isCopied }: Placement, node: number): boolean {
  return (isCopied ? nodes : leaving).includes(node);
}

/** Some node still has to copy the data, or to give up its replica. */
export function isMoving({ leaving, drained, isCopied }: Placement): boolean {
  return !isCopied || leaving.length > 0 || drained.length > 0;
}

/** These nodes have answered all commands that their clients gave to their replicas, or are gone. */
export function drain(placement: Placement, nodes: readonly number[]): Placement {
  const gone = placement.leaving.filter((node) => nodes.includes(node));
  if (gone.length === 0 || !placement.isCopied) return placement;
  return {
    ...placement,
    leaving: placement.leaving.filter((node) => !gone.includes(node)),
    drained: ascending([...placement.drained, ...gone]),
  };
}

/** As JSON, without what is as in most placements. */
export function encodePlacement(placement: Placement): Uint8Array {
  const { leaving, drained, isCopied, isPinned, renewAbove, settled, ...always } = placement;
  const stored = {
    ...always,
    ...(leaving.length > 0 && { leaving }),
    ...(drained.length > 0 && { drained }),
    ...(isCopied && { isCopied }),
    ...(isPinned && { isPinned }),
    ...(renewAbove > 0 && { renewAbove }),
    ...(settled.group > 0 && { settled: [settled.group, settled.index] }),
  };
  return new TextEncoder().encode(JSON.stringify(stored));
}

/** Throws LOG_CORRUPT if the bytes are no placement. */
export function decodePlacement(key: string, bytes: Uint8Array): Placement {
  try {
    const stored = JSON.parse(new TextDecoder("utf8", { fatal: true }).decode(bytes)) as Record<string, unknown> | null;
    const { nodes, leaving = [], drained = [], isCopied = false, renewAbove = 0, settled = [0, 0] } = stored ?? {};
    const { reason, sinceMs, isPinned = false } = stored ?? {};
    const isWhole =
      [nodes, leaving, drained].every(isNodes) &&
      typeof isCopied === "boolean" &&
      typeof isPinned === "boolean" &&
      typeof reason === "string" &&
      [renewAbove, sinceMs].every(isCount) &&
      Array.isArray(settled) &&
      settled.length === 2 &&
      settled.every(isCount);
    if (isWhole) {
      const [group, index] = settled as [number, number];
      const rest = { nodes, leaving, drained, isCopied, isPinned, renewAbove, reason, sinceMs } as Omit<
        Placement,
        "settled"
      >;
      return { ...rest, settled: { group, index } };
    }
  } catch (cause) {
    throw new QuipuError("LOG_CORRUPT", `the register ${key} does not decode`, { cause });
  }
  throw new QuipuError("LOG_CORRUPT", `the register ${key} holds no placement`);
}

function isNodes(value: unknown): boolean {
  return Array.isArray(value) && value.every((node) => isCount(node) && node >= 1 && node <= nodeNumberMax);
}

function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}

function isSame(left: readonly number[], right: readonly number[]): boolean {
  return left.length === right.length && left.every((node, i) => node === right[i]);
}

export function ascending(nodes: readonly number[]): readonly number[] {
  return nodes.toSorted((left, right) => left - right);
}
