/**
 * The warnings that a node writes to its log: about problems with its storage and replicas, and about settings that
 * have no effect.
 */
import { type ClusterNode, keyTextOf, type NodeOptions } from "@quipu/cluster";
import type { Clock } from "@quipu/core";
import type { Log } from "@quipu/platform/process/log";
import { type Activity, ControllerMonitor, type ControllerStatus, type DivergenceReport } from "@quipu/shard";
import type { Configuration } from "../config/settings.ts";
import { type RuntimeOptions, warnOfTornTail } from "../runtime/runtime-start.ts";

type Warnings = Required<
  Pick<NodeOptions, "onGivenUp" | "onTornTail" | "onLogRestored" | "onDivergence" | "onApplyFailure">
>;

export function nodeWarnings({ log, monitor, configuration }: RuntimeOptions, store: NodeOptions["store"]): Warnings {
  const checkpoints = monitor?.healthOf("checkpoints");
  const files = monitor?.healthOf("state files");
  return {
    onGivenUp: (error) => {
      if (error.code === "STORE_CORRUPT") {
        if (files?.status().lastError !== error.message) log.error({ error: error.message }, "a file is damaged");
        const before = store.scrubStatus.filesRepaired;
        const isRepaired = (): boolean =>
          store.scrubStatus.filesRepaired > before && store.scrubStatus.damagedFiles === 0;
        return files?.failed(error.message, 0, true, isRepaired);
      }
      checkpoints?.failed(error.message, configuration.checkpointSeconds * 1000);
      log.warn({ error: error.message }, "not enough disk space for a checkpoint or compaction; will retry");
    },
    onTornTail: (torn) => warnOfTornTail(log, torn),
    onLogRestored: (damage) =>
      log.warn(
        { damage },
        "the log was damaged and was replaced with the copy from the last shutdown; no data was lost",
      ),
    onApplyFailure: (shard, { position, what, key, cause, damage }) =>
      log.error(
        { shard, position, what, key: keyTextOf(key), error: cause instanceof Error ? cause.stack : String(cause) },
        damage === undefined
          ? "a bug stopped this shard's replica; run quipu status for next steps, and please report the bug"
          : "a damaged file stopped this shard's replica; run quipu status for next steps",
      ),
    onDivergence: ({ whose, ...report }) => log.error(report, `replicas have diverged: ${divergenceText[whose]}`),
  };
}

/** Logs the settings that apply only to a new cluster, if they differ from those of the existing cluster. */
export function tellIgnoredSettings(log: Log, node: ClusterNode, { shards, replicas }: Configuration): void {
  const { topology } = node;
  if (topology === undefined) return;
  const present = node.shards.map.shards.length;
  if (shards !== undefined && shards !== present) {
    log.info({ shards: present }, `--shards ${shards} is ignored: it applies only to a new cluster`);
  }
  if (replicas !== undefined && replicas !== topology.replicas) {
    const advice = `to change the number, run: quipu cluster replicas ${replicas}`;
    log.warn(
      { replicas: topology.replicas },
      `--replicas ${replicas} is ignored: it applies only to a new cluster; ${advice}`,
    );
  }
}

/** Returns a monitor that logs when a controller has been failing for long, and when it works again. */
export function loggingMonitor(clock: Pick<Clock, "monotonicMs">, log: Log, activity?: Activity): ControllerMonitor {
  const onChange = ({ name: controller, needsAttention, lastError: error }: ControllerStatus): void => {
    if (!needsAttention) log.info({ controller }, "background task recovered");
    else log.warn({ controller, error }, "background task keeps failing; will retry");
  };
  return new ControllerMonitor(clock, onChange, activity);
}

/** Describes which side has the wrong state when replicas have diverged. */
const divergenceText: Readonly<Record<DivergenceReport["whose"], string>> = {
  ours: "this node differs from the majority and is fetching the majority's state",
  "another's": "this node agrees with the majority",
  undecided: "no majority has reported its hash yet",
};
