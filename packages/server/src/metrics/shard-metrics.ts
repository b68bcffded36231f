/** Metrics of each shard on this node: its counters, its log, its checkpoints. */
import type { NodeStatus, ShardStatus } from "../status/node-status.ts";
import type { Family } from "./families.ts";

type Row = readonly [
  type: Family<NodeStatus>["type"],
  name: string,
  help: string,
  value: (shard: ShardStatus) => number | null,
];

const rows: readonly Row[] = [
  ["gauge", "quipu_keys", "Live counters.", (s) => s.keys],
  ["gauge", "quipu_keys_with_expiry", "Live counters that expire.", (s) => s.keysWithExpiry],
  ["counter", "quipu_keys_expired_total", "Counters removed by expiry.", (s) => s.expiredKeys],
  ["gauge", "quipu_sessions", "Live sessions of SDK clients.", (s) => s.sessions],
  [
    "gauge",
    "quipu_idempotency_entries",
    "Open idempotency keys: replies that are kept for retries.",
    (s) => s.idempotencyEntries,
  ],
  ["gauge", "quipu_open_holds", "Open holds.", (s) => s.openHolds],
  ["gauge", "quipu_locks", "Locks that clients hold or wait for.", (s) => s.locks],
  ["gauge", "quipu_applied_position", "Last log record in the state.", (s) => Number(s.appliedPosition)],
  ["gauge", "quipu_log_tail_position", "First unwritten position of the log.", (s) => Number(s.tailPosition)],
  [
    "gauge",
    "quipu_checkpointed_position",
    "Last log record whose changes are in the state store. A restart replays the later ones.",
    (s) => Number(s.checkpointedPosition),
  ],
  [
    "gauge",
    "quipu_last_checkpoint_timestamp_seconds",
    "When the last checkpoint ended, as Unix time. A server without changes writes none.",
    (s) => (s.checkpointedAtMs === null ? null : s.checkpointedAtMs / 1000),
  ],
  [
    "gauge",
    "quipu_log_time_seconds",
    "The time by which keys expire, as Unix time.",
    (s) => Number(s.logTimeMs) / 1000,
  ],
  [
    "gauge",
    "quipu_clock_offset_seconds",
    "This machine's clock less the time by which keys expire; negative: it is behind.",
    (s) => s.clockOffsetMs / 1000,
  ],
  ["gauge", "quipu_dirty_entries", "Entries changed since the last checkpoint.", (s) => s.dirtyEntries],
  ["gauge", "quipu_queued_commands", "Commands that wait for the log.", (s) => s.queuedCommands],
  ["gauge", "quipu_queued_bytes", "Bytes that wait for the log.", (s) => s.queuedBytes],
  ["counter", "quipu_records_applied_total", "Log records applied since the start.", (s) => s.recordsApplied],
  ["gauge", "quipu_shard_stopped", "1 while a bug has stopped this replica.", (s) => Number(s.isStopped)],
  ["counter", "quipu_apply_failures_total", "Times that a bug has stopped this replica.", (s) => s.applyFailures],
  ["counter", "quipu_checkpoints_total", "Checkpoints written since the start.", (s) => s.checkpoints],
  [
    "gauge",
    "quipu_checkpoint_longest_slice_seconds",
    "Longest time that a checkpoint held the event loop.",
    (s) => s.longestCheckpointSliceMs / 1000,
  ],
  [
    "counter",
    "quipu_engine_switches_total",
    "Times that the log moved to another engine since the start.",
    (s) => s.engineSwitches,
  ],
];

export const shardMetrics: readonly Family<NodeStatus>[] = [
  ...rows.map(([type, name, help, value]): Family<NodeStatus> => ({
    type,
    name,
    help,
    labelNames: ["shard"],
    samples: ({ shards }) =>
      shards.flatMap((shard) => {
        const now = value(shard);
        return now === null ? [] : [[{ shard: String(shard.shard) }, now]];
      }),
  })),
  {
    type: "gauge",
    name: "quipu_log_engine_info",
    help: "What stores the log of the shard, as a label; the value is 1.",
    labelNames: ["shard", "engine"],
    samples: ({ shards }) =>
      shards.map(({ shard, chain }) => [{ shard: String(shard), engine: chain.at(-1)?.engine ?? "none" }, 1]),
  },
];
