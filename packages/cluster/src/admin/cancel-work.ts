/** Implements `quipu shards cancel`. */
import { refuse } from "../topology/state.ts";
import { adminOperation, shardField } from "./operation.ts";

/** Cancels the shard's split, merge or move, unless that has passed its point of no return. */
export const cancelShardWork = adminOperation({
  type: "cancelShardWork",
  fields: { shard: shardField },
  runsOn: ["cluster", "datastore", "single"],
  async run({ shard }, { topology, clock }) {
    await topology.sync();
    if (topology.map?.remembered.has(shard) !== true) throw refuse(`there is no shard ${shard}`);
    const { phase, split } = topology.placementOf(shard);
    const merge = topology.map?.mergeOf(shard);
    const planner = topology.planning.isPaused
      ? ""
      : ". The planner may start it again unless you turn the planner off";
    const cancelled = (work: string) => ({ text: `the ${work} was canceled${planner}` });
    const tooLate = (work: string) => refuse(`it is too late to cancel the ${work}`);
    // A merge goes first, since its shards may be moving too.
    if (merge !== undefined && (merge.phase === "copying" || phase !== "copying")) {
      const work = `merge of shard ${merge.source} into shard ${merge.target}`;
      const { map } = await topology.change({ type: "cancelMerge", id: merge.id, reason: "an operator canceled it" });
      if (map?.hasEnded(merge.source) === true || map?.mergeOf(shard)?.phase === "certain") throw tooLate(work);
      return cancelled(work);
    }
    if (split !== undefined || topology.map?.splitOf(shard) !== undefined) {
      const epoch = topology.map?.epochOf(shard);
      const { map } = await topology.change({ type: "cancelSplit", shard });
      if (map?.epochOf(shard) !== epoch) throw tooLate(`split of shard ${shard}`);
      return cancelled(`split of shard ${shard}`);
    }
    if (phase !== "copying" && phase !== "releasing")
      throw refuse(`shard ${shard} is not being split, merged or moved`);
    const { origin } = topology.placementOf(shard);
    const after = await topology.change({ type: "cancelMove", shard, nowMs: clock.wallMs() });
    if (after.placementOf(shard).nodes.join() !== origin.join()) throw tooLate(`move of shard ${shard}`);
    return cancelled(`move of shard ${shard}`);
  },
});
