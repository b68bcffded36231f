/** Describes what a node has of a shard, so that a recovery can choose among the copies and say what may be lost. */
import type { Frozen } from "@quipu/core";
import type { GroupEngines } from "@quipu/log";
import { readRecordId } from "@quipu/state";
import type { StateStore } from "@quipu/store";
import { z } from "zod";
import { readOpenChain } from "../logs/surviving-log.ts";
import { groupOf } from "../metadata/group-numbers.ts";
import type { Topology } from "../topology/topology.ts";
import type { NodeShards } from "./node-shards.ts";

const count = z.number().int().min(0);

export const shardCopySchema = z.object({
  hasLeader: z.boolean(),
  /** The voters of the log as the node knows them: two lists while they are being changed. */
  voters: z.array(z.array(count)),
  /** The position of its state, which is certainly committed. */
  applied: count,
  /** The position of its last record, committed or not; 0 if it has no usable copy. */
  position: count,
  /** See {@link SurvivingLog.leader}. */
  leader: z.object({ base: count, term: count }),
  /** The log time of its last record; 0 if it is unknown. */
  timeMs: count,
  /** The highest epoch in its state and its records. Absent if the state is not in memory, like `transactions`. */
  epoch: count.optional(),
  /** The number of transactions over several shards that are open in its state. */
  transactions: count.optional(),
});

export type ShardCopy = Frozen<z.infer<typeof shardCopySchema>>;

interface CopyParts {
  readonly topology: Topology;
  readonly groups: Pick<GroupEngines, "group">;
  readonly shards: NodeShards;
  readonly store: StateStore;
}

export async function copyOf(shard: number, { topology, groups, shards, store }: CopyParts): Promise<ShardCopy> {
  const [segments, replica] = [topology.state.chainOf(shard)?.segments ?? [], shards.find(shard)];
  const machine = replica?.parts.replica?.machine;
  const manifest = await store.manifest(shard).catch(() => ({ position: 0, isRejected: true }));
  // A recovery stores what is in memory, unless the shard is a split child that has never served here.
  const applied =
    manifest === undefined && replica?.isServing !== true ? 0 : (machine?.appliedLsn ?? manifest?.position ?? 0);
  const { records, gap, leader } = await readOpenChain(groups, segments, applied);
  const later = gap === undefined ? records : [];
  const headers = later.flatMap(([, record]) => readRecordId(record) ?? []);
  const isDamaged =
    machine === undefined && (manifest?.isRejected === true || (replica?.status.storesRejected ?? 0) > 0);
  const isUsable = !isDamaged && applied >= (topology.placementOf(shard).recoveredAt ?? 0);
  const last = segments.at(-1);
  const group = last && groups.group(groupOf(last) ?? 0);
  return {
    hasLeader: group?.leadership.leader !== undefined,
    voters: [group?.configuration.voters ?? [], group?.configuration.outgoing ?? []].filter(({ length }) => length > 0),
    applied,
    position: isUsable ? (later.at(-1)?.[0] ?? applied) : 0,
    leader,
    timeMs: headers.reduce((latest, { stampMs }) => Math.max(latest, stampMs), machine?.logTimeMs ?? 0),
    epoch: machine && headers.reduce((highest, { epoch }) => Math.max(highest, epoch), machine.epoch),
    transactions: machine && [...machine.transactions].length,
  };
}
