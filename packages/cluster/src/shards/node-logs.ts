/** The logs of a node's shards, taken together. */
import type { ConsensusGroup } from "@quipu/log";
import type { LogView } from "../logs/log-view.ts";
import type { NodeShards } from "./node-shards.ts";

/** By shard. */
type Logs = ReadonlyMap<number, LogView>;

/** The versions of the chains of these shards, added up. Grows with each switch of a log. */
export function versionsOf(logs: Logs): number {
  let sum = 0;
  for (const { log } of logs.values()) sum += log.chain().version;
  return sum;
}

/** The same, without shards whose state on this node has not reached the present segment of the log. */
export function versionsReached(logs: Logs, shards: Pick<NodeShards, "find"> | undefined): number {
  let sum = 0;
  for (const [shard, { log }] of logs) {
    const { version, segments } = log.chain();
    const replica = shards?.find(shard);
    // A replica that has stopped on a record counts too: an operator must be able to remove a lost node before voiding the command.
    const applied = replica?.applied?.position ?? (replica?.failure?.position ?? 0) - 1;
    if (applied >= (segments.at(-1)?.base ?? 1) - 1) sum += version;
  }
  return sum;
}

/** Of every log that a group of the cluster keeps, and whose clients this node serves itself. `metadata`: leads those that no group keeps. */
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

/** Why a service that keeps a log cannot be reached, once that has lasted; undefined: all can, or none does. */
export function problemOf(logs: Logs): string | undefined {
  for (const { log } of logs.values()) {
    const problem = log.problem?.();
    if (problem !== undefined) return problem;
  }
  return undefined;
}
