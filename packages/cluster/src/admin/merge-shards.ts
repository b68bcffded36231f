/** Implements `quipu shards merge`: announces the merge, and waits while {@link MergeController} carries it out. */
import { invariant, QuipuError, waitUntil } from "@quipu/core";
import type { ShardMerge } from "@quipu/routing";
import { readNow } from "@quipu/shard";
import { firstPositionAbove } from "../topology/log-beginning.ts";
import type { ClusterNode } from "../node/cluster-node.ts";
import type { Draft } from "../planner/draft.ts";
import { lackOfRoomToMerge } from "../planner/merges.ts";
import { newestBaseOf } from "../topology/chain-changes.ts";
import { adminOperation, shardField } from "./operation.ts";

const pollMs = 20;
/** No merge lets a log jump above this. The rest of the 2^53 positions is enough for all splits that can follow. */
const baseMax = 2 ** 53 - 2 ** 48;

/** Gives all slots and keys of `shard` to the shard `into`, and ends `shard`. */
export const mergeShards = adminOperation({
  type: "mergeShards",
  fields: { shard: shardField, into: shardField },
  runsOn: ["cluster", "datastore", "single"],
  isResumable: true,
  async run({ shard, into }, admin) {
    const { node, clock } = admin;
    const untilMs = admin.deadlineMs();
    // A large merge takes longer than a request may wait, so the operator repeats the request.
    const { merges = [], merged = [] } = node.topology?.map ?? {};
    const earlier = [...merges, ...merged].find(({ source, target }) => source === shard && target === into);
    const { id } = earlier ?? (await requestMerge(node, shard, into, admin.planning()?.draft()));
    const isOver = (): boolean => {
      const map = node.topology?.map;
      if (map === undefined || map.lastMergeId < id || map.merges.some((merge) => merge.id === id)) return false;
      return !map.hasEnded(shard) || node.shards.map.hasEnded(shard);
    };
    // The map has a cancelled merge only for a moment, which polling would miss.
    let reason: string | undefined;
    const noteReason = (): void =>
      void (reason ??= admin.topology.map?.merges.find((merge) => merge.id === id)?.reason);
    const watch = admin.topology.watch(noteReason);
    noteReason();
    const wait = { timeoutMs: untilMs - clock.monotonicMs(), pollMs };
    if (!(await waitUntil(clock, wait, isOver).finally(() => watch.close()))) {
      throw new QuipuError("INDOUBT", `shard ${shard} is still being merged; run the command again to keep waiting`);
    }
    if (node.shards.map.hasEnded(shard))
      return { text: `shard ${into} now has the slots of shard ${shard}, which no longer exists` };
    throw new QuipuError("ABORTED", `the merge was canceled, and nothing was changed: ${reason ?? "try again"}`);
  },
});

/**
 * Requests a merge of `source` into `target`, and resolves when it is announced. Rejects with INVALID_ARGUMENT if the two
 * cannot be merged now, and with a temporary error if one of them or the metadata store has no quorum. With a
 * `draft`, it also refuses a merge for which a node has no room.
 */
export async function requestMerge(
  node: ClusterNode,
  source: number,
  target: number,
  draft?: Draft,
): Promise<ShardMerge> {
  const { topology, shards } = node;
  invariant(topology !== undefined, "a node with shards has a topology");
  const [from, into] = [source, target].map((number) => draft?.shards.find(({ shard }) => shard === number));
  const before = topology.map ?? shards.map;
  const refusal =
    before.refusalOfMerge(source, target) ?? (draft && from && into && lackOfRoomToMerge(draft, from, into));
  if (refusal !== undefined) throw new QuipuError("INVALID_ARGUMENT", refusal);
  const positions = await Promise.all(
    [source, target].map(async (shard) => {
      const { position } = await readNow(shards.handler(shard), { type: "databaseSize", database: 0 });
      return Math.max(position, newestBaseOf(topology.state.chainOf(shard)));
    }),
  );
  // One more, because a jump must not look like the beginning of a log.
  const base = firstPositionAbove(Math.max(...positions)) + 1;
  if (base > baseMax)
    throw new QuipuError(
      "INVALID_ARGUMENT",
      "these shards have been split and merged too many times to be merged again",
    );
  const { map } = await topology.change({
    type: "announceMerge",
    source,
    target,
    base,
    lastMergeId: before.lastMergeId,
  });
  return map?.mergeOf(source) as ShardMerge;
}
