/** How busy this node is: its processor time, its memory, its shards. */
import { totalmem } from "node:os";
import { performance } from "node:perf_hooks";
import type { ClusterNode } from "@quipu/cluster";
import { cutRemarks, type WorkReport } from "../../api/work-report.ts";

/** Half of what was measured is forgotten after this time. */
const halfLifeMs = 10_000;
/** Of a counter, beside its key and value: docs/benchmarks.md. */
const bytesPerCounter = 73;
const kibibyte = 1024;
const mebibyte = 1024 * kibibyte;

export class WorkMeter {
  readonly #memoryBytesMax = Math.min(totalmem(), process.constrainedMemory() || Number.POSITIVE_INFINITY);
  #last = performance.eventLoopUtilization();
  #lastMs = performance.now();
  #busyShare = 0;

  /** To be called some times a second. */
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
