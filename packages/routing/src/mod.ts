/**
 * Request routing: the slot of a key (as defined by Redis Cluster), the shard of a slot, and the choice among several
 * endpoints. Pure.
 */
export { Balancer, type EndpointTraits, slowStartMs } from "./balancer.ts";
export { LatencyQuantile } from "./latency-quantile.ts";
export {
  consecutiveFailuresMax,
  ejectedMax,
  ejectionFirstMs,
  ejectionMaxMs,
  rateWindowMs,
} from "./outlier-ejection.ts";
export { type BalancerName, balancerNames } from "./policies.ts";
export { retriesPerSecond, RetryBudget, savedRetriesMax } from "./retry-budget.ts";
export {
  type AnnouncedMerge,
  firstEpoch,
  ShardMap,
  type ShardMerge,
  type ShardSplit,
  shardNumberMax,
  shardsMax,
  type SlotRange,
} from "./shard-map.ts";
export { isRange, type Slots, SlotSet } from "./slot-set.ts";
export { tagOfSlot } from "./slot-tag.ts";
export { crc16, keySlot, type Slot, slot, slotCount } from "./slot.ts";
