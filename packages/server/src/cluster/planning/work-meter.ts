/** Measures this node's load: its processor usage, its memory, and the size of its shards. */
import { totalmem } from "node:os";
import { performance } from "node:perf_hooks";
import type { ClusterNode } from "@quipu/cluster";
import { cutRemarks, type WorkReport } from "../../api/work-report.ts";

/** The half-life of the moving average of processor usage. */
const halfLifeMs = 10_000;
/** The memory that a counter needs in addition to its key and value (docs/benchmarks.md). */
const bytesPerCounter = 73;
const kibibyte = 1024;
const mebibyte = 1024 * kibibyte;

export class WorkMeter {
  readonly #memoryBytesMax = Math.min(totalmem(), process.constrainedMemory() || Number.POSITIVE_INFINITY);
  #last = performance.eventLoopUtilization();
  #lastMs = performance.now();
  #busyShare = 0;

  /** Samples the utilization of the event loop. Call it a few times per second. */
  measure(): void {
    const now = performance.eventLoopUtilization();
    const nowMs = performance.now();
    const { utilization } = performance.eventLoopUtilization(now, this.#last);
    const kept = 0.5 ** ((nowMs - this.#lastMs) / halfLifeMs);
    this.#busyShare = kept * this.#busyShare + (1 - kept) * utilization;
    this.#last = now;
    this.#lastMs = nowMs;
  }

  report(node: ClusterNode, remarks: readonly string[], wish: WorkReport["wish"]): WorkReport {
    const led = [...(node.openShards?.entries() ?? [])].flatMap(([shard, { machine }]) => {
      if (node.leadershipOf(shard).role !== "leader") return [];
      const { keys, storedBytes } = machine.statistics;
      return [[shard, Math.ceil((storedBytes + keys * bytesPerCounter) / kibibyte)] as const];
    });
    return {
      busyPercent: Math.round(100 * this.#busyShare),
      memoryMebibytes: Math.round(process.memoryUsage.rss() / mebibyte),
      memoryMebibytesMax: Math.round(this.#memoryBytesMax / mebibyte),
      led,
      busiest: (node.openShards?.busiestSlots ?? []).map(
        ({ shard, slot, share }) => [shard, slot, Math.round(100 * share)] as const,
      ),
      remarks: cutRemarks(remarks),
      wish,
    };
  }
}
