/** Announces splits of shards. {@link SplitController} carries them out. */
import { type Clock, QuipuError } from "@quipu/core";
import type { ShardSplit, SlotSet } from "@quipu/routing";
import { changeMap } from "../metadata/shard-map-register.ts";
import type { ClusterNode } from "../node/cluster-node.ts";
import { isMoving } from "../placement/placement.ts";

/**
 * Requests a split that gives the slots `leaving` a new shard on the same nodes. Resolves when the split is announced,
 * after which it is certain to happen. Rejects with INVALID_ARGUMENT if these slots cannot leave the shard, with
 * OVERLOADED while the shard is moving, and with the metadata store's error if there is no quorum.
 */
export async function requestSplit(node: ClusterNode, shard: number, leaving: SlotSet): Promise<ShardSplit> {
  const { metadata, placements } = node;
  if (metadata === undefined) {
    throw new QuipuError("INVALID_ARGUMENT", "external-log nodes have one shard, which cannot be split");
  }
  const placement = placements?.of(shard);
  if (placement !== undefined && isMoving(placement)) {
    throw new QuipuError("OVERLOADED", `shard ${shard} is being moved; it can be split afterwards`);
  }
  const map = await changeMap(metadata, (present) => {
    const refusal = present.refusalOfSplit(shard, leaving);
    if (refusal !== undefined) throw new QuipuError("INVALID_ARGUMENT", refusal);
    return present.announce(shard, leaving);
  });
  return map.splitOf(shard) as ShardSplit;
}

/**
 * Describes a split in progress, or returns undefined if there is none. No node may be shut down during a split: the
 * new shard is not in the map yet, so no check notices if its log needs that node.
 */
export function splitText({ shards }: Pick<ClusterNode, "shards">): string | undefined {
  const [split] = shards.map.splits;
  return split && `shard ${split.shard} is being split`;
}

const pollMs = 20;

/**
 * Resolves when the new shard has its slots. At `untilMs`, rejects with INDOUBT and the reason for the delay; the split
 * continues.
 */
export async function untilSplit(
  node: ClusterNode,
  { shard, child }: ShardSplit,
  clock: Pick<Clock, "setTimer" | "monotonicMs">,
  untilMs: number,
): Promise<void> {
  while (!node.shards.map.shards.includes(child)) {
    if (clock.monotonicMs() >= untilMs) {
      const why = isLeaderless(node, shard)
        ? "it has no leader at present"
        : "its replicas do not have the new shard yet";
      throw new QuipuError("INDOUBT", `shard ${shard} is being split: ${why}; quipu shards shows when it is done`);
    }
    await new Promise<void>((resolve) => void clock.setTimer(pollMs, resolve));
  }
}

function isLeaderless(node: ClusterNode, shard: number): boolean {
  return node.shards.isLeaderless?.(shard) === true;
}
