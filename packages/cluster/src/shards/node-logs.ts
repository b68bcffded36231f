/** Summaries over the logs of all shards of a node. */
import type { ConsensusGroup } from "@quipu/log";
import type { LogView } from "../logs/log-view.ts";
import type { NodeShards } from "./node-shards.ts";

/** The logs, by shard. */
type Logs = ReadonlyMap<number, LogView>;

/** Returns the sum of the logs' chain versions. It grows with each switch of a log. */
export function versionsOf(logs: Logs): number {
  let sum = 0;
  for (const { log } of logs.values()) sum += log.chain().version;
  return sum;
}

/**
 * Like {@link versionsOf}, but leaves out shards whose state on this node has not reached the log's current segment.
 */
export function versionsReached(logs: Logs, shards: Pick<NodeShards, "find"> | undefined): number {
  let sum = 0;
  for (const [shard, { log }] of logs) {
    const { version, segments } = log.chain();
    const replica = shards?.find(shard);
    // A replica that has stopped on a record counts too: an operator must be able to remove a lost node before voiding
    // the command.
    const applied = replica?.applied?.position ?? (replica?.failure?.position ?? 0) - 1;
    if (applied >= (segments.at(-1)?.base ?? 1) - 1) sum += version;
  }
  return sum;
}

/**
 * True if a leader is known for every log that a consensus group stores and that this node serves from its own replica.
 * For a log without a group on this node, the leader of `metadata` counts.
 */
export function areLeadersKnown(
  logs: Logs,
  shards: Pick<NodeShards, "hasReplica"> | undefined,
  metadata: ConsensusGroup | undefined,
): boolean {
  for (const [shard, log] of logs) {
    if (shards?.hasReplica(shard) === false) continue;
    const { leader } = (log.group ?? metadata)?.leadership ?? {};
    if (leader === undefined && log.members !== undefined) return false;
  }
  return true;
}

/**
 * Returns the reason why an external service with a log has been unreachable for some time. Undefined if there is no
 * such service.
 */
export function problemOf(logs: Logs): string | undefined {
  for (const { log } of logs.values()) {
    const problem = log.problem?.();
    if (problem !== undefined) return problem;
  }
  return undefined;
}
