/** Implements `quipu shards split`: requests the split, and waits while {@link SplitController} carries it out. */
import { QuipuError, waitUntil } from "@quipu/core";
import { type ShardSplit, slotCount, SlotSet } from "@quipu/routing";
import { z } from "zod";
import { pieceThatFits } from "../planner/memory.ts";
import type { SlotSpan } from "../planner/planner-input.ts";
import { upperPart } from "../planner/splits.ts";
import { tiedTo } from "../topology/publishing.ts";
import type { AdminContext } from "./admin-context.ts";
import { adminOperation, shardField } from "./operation.ts";

const pollMs = 20;

const slot = z
  .number()
  .int()
  .min(0)
  .max(slotCount - 1);

/** Moves these slots to a new shard on the same nodes. If `slots` is null, half of the shard's slots move. */
export const splitShard = adminOperation({
  type: "splitShard",
  fields: {
    shard: shardField,
    slots: z
      .array(
        z
          .object({ first: slot, last: slot })
          .refine(({ first, last }) => first <= last, "a range must start with its lower slot"),
      )
      .min(1)
      .max(slotCount / 2)
      .nullable(),
  },
  runsOn: ["cluster", "datastore", "single"],
  async run({ shard, slots }, admin) {
    const untilMs = admin.deadlineMs();
    const own = admin.node.shards.map.rangesOf(shard);
    const half = (): readonly SlotSpan[] =>
      own.length === 0 ? [] : upperPart({ slots: own, busiestSlots: [], commandsPerSecond: 0 }, "keys");
    const leaving = SlotSet.of((slots ?? half()).map(({ first, last }) => [first, last]));
    const spans = leaving.ranges.map(([first, last]) => ({ first, last }));
    requireRoom(admin, shard, spans);
    const { topology, node, clock } = admin;
    const { map: before } = await topology.change({ type: "requestSplit", shard, leaving, isPlanned: false });
    const epoch = (before?.epochOf(shard) ?? 0) + 1;
    const isIt = (each: ShardSplit): boolean =>
      each.shard === shard && each.epoch === epoch && each.leaving.equals(leaving);
    // The next split or merge is checked against the cluster's map, which follows that of the node.
    const isOver = (): boolean => {
      const { past = [], splits = [] } = topology.map ?? {};
      if (past.some(isIt)) return node.shards.map.past.some(isIt);
      return !splits.some(isIt) && topology.placementOf(shard).split?.leaving.equals(leaving) !== true;
    };
    if (!(await waitUntil(clock, { timeoutMs: untilMs - clock.monotonicMs(), pollMs }, isOver))) {
      const isLeaderless = node.shards.isLeaderless?.(shard) === true;
      const why = isLeaderless ? "it currently has no leader" : "its replicas do not have the new shard yet";
      throw new QuipuError("INDOUBT", `shard ${shard} is being split: ${why}; quipu shards shows when it is done`);
    }
    const split = node.shards.map.past.find(isIt);
    if (split === undefined) throw new QuipuError("ABORTED", "the split was canceled, and nothing was changed");
    // In a datastore, the next request for either shard would be refused until the new one is published.
    const isFree = (): boolean => tiedTo(topology.state, shard) === undefined;
    await waitUntil(clock, { timeoutMs: untilMs - clock.monotonicMs(), pollMs }, isFree);
    return { text: `shard ${split.child} was created with slots ${namesOf(spans)} of shard ${shard}` };
  },
});

/** Throws if a node has no memory for the split. */
function requireRoom(admin: AdminContext, shard: number, wanted: readonly SlotSpan[]): void {
  const draft = admin.planning()?.draft();
  const parent = draft?.shards.find((each) => each.shard === shard);
  if (draft === undefined || parent === undefined) return;
  const { slots, lack } = pieceThatFits(draft, parent, wanted);
  if (slots === wanted) return;
  if (lack === undefined)
    throw new QuipuError(
      "OVERLOADED",
      `the nodes of shard ${shard} need their memory for other shards; retry in a moment`,
    );
  const advice = slots.length > 0 ? `split off slots ${namesOf(slots)} first` : "give that node more memory";
  throw new QuipuError("INVALID_ARGUMENT", `${lack}: ${advice}`);
}

function namesOf(slots: readonly SlotSpan[]): string {
  return slots.map(({ first, last }) => (first === last ? `${first}` : `${first}-${last}`)).join(", ");
}
