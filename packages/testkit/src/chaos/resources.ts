/** Measures what a process uses over a long run, and judges whether that levels off. Needs Linux. */
import { execFile } from "node:child_process";
import { readdirSync, readFileSync, statSync } from "node:fs";
import path from "node:path";
import { promisify } from "node:util";
import type { LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import type { FaultCommand, LiveBytes } from "../fault-node.ts";

/** Amounts by the name of the resource, which includes the unit. */
export type Sample = Readonly<Record<string, number>>;

/** The medians of a resource in each third of the samples. */
export interface Trend {
  readonly resource: string;
  readonly medians: readonly [first: number, second: number, third: number];
  readonly isLevel: boolean;
}

const mebibyte = 2 ** 20;
/** The last third may exceed the second by this share, or by this amount if that is more. The first is the warm-up. */
const tolerance = { share: 0.1, amount: 8 };
export const liveMemory = "live memory (MiB)";
/** Live memory includes no garbage, so it's judged more strictly: the last third may exceed the first by this much. */
const liveMebibytesMax = 5;

export function sampleProcess(pid: number, dataDirectory: string): Sample {
  const [, residentKibibytes] = /^VmRSS:\s*(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, "utf8")) ?? [];
  return {
    "memory (MiB)": (Number(residentKibibytes) * 1024) / mebibyte,
    "disk (MiB)": bytesIn(dataDirectory) / mebibyte,
    "file descriptors": readdirSync(`/proc/${pid}/fd`).length,
  };
}

/** Measures the live memory of a node that runs `fault-node.ts`. The text names its parts. */
export async function sampleLiveMemory({ server, dataDirectory }: LocalNode): Promise<readonly [Sample, text: string]> {
  const file = `${dataDirectory}.live-bytes`;
  await server.tell({ type: "measure", file } satisfies FaultCommand);
  const { objects, code, buffers } = JSON.parse(readFileSync(file, "utf8")) as LiveBytes;
  const all = objects + code + buffers;
  const parts = Object.entries({ all, objects, code, buffers });
  const text = parts.map(([name, bytes]) => `${name} ${(bytes / mebibyte).toFixed(1)}`).join(", ");
  return [{ [liveMemory]: all / mebibyte }, `${liveMemory}: ${text}`];
}

/** The files of a PostgreSQL database never shrink, so they show its peak. The live rows show what the nodes keep. */
export async function sampleDatabase(url: string): Promise<Sample> {
  const query = `SELECT pg_database_size(current_database()),
    (SELECT coalesce(sum(length(bytes) + length(chain) + length(log)), 0) FROM quipu.batches),
    (SELECT coalesce(sum(length(value)), 0) FROM quipu.blobs)`;
  const { stdout } = await promisify(execFile)("psql", ["-qAtX", url, "-c", query]);
  const [files = Number.NaN, logs = Number.NaN, checkpoints = Number.NaN] = stdout.split("|").map(Number);
  return {
    "database (MiB)": files / mebibyte,
    "its logs (MiB)": logs / mebibyte,
    "its checkpoints (MiB)": checkpoints / mebibyte,
  };
}

/** Files and directories may be deleted during the walk. */
function bytesIn(location: string): number {
  try {
    const stats = statSync(location);
    if (!stats.isDirectory()) return stats.size;
    return readdirSync(location).reduce((sum, name) => sum + bytesIn(path.join(location, name)), 0);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return 0;
    throw error;
  }
}

/** Medians ignore the peaks of a compaction, a split or a garbage collection. */
export function trendsOf(samples: readonly Sample[]): readonly Trend[] {
  return [...new Set(samples.flatMap((sample) => Object.keys(sample)))].map((resource) => {
    const medianOf = (third: number): number => {
      const part = samples.slice((third * samples.length) / 3, ((third + 1) * samples.length) / 3);
      const amounts = part.flatMap((sample) => sample[resource] ?? []).toSorted((left, right) => left - right);
      return Math.round(amounts[amounts.length >> 1] ?? Number.NaN);
    };
    const medians = [medianOf(0), medianOf(1), medianOf(2)] as const;
    const isLevel =
      resource === liveMemory
        ? medians[2] - medians[0] <= liveMebibytesMax
        : medians[2] - medians[1] <= Math.max(tolerance.amount, tolerance.share * medians[1]);
    return { resource, medians, isLevel: isLevel && !medians.some(Number.isNaN) };
  });
}

/** Describes a trend that isn't level. */
export function problemOf({ resource, medians }: Trend): string {
  if (medians.some(Number.isNaN)) return `${resource} has too few samples; run for longer`;
  return `${resource} grows: ${medians.join(", ")}`;
}
