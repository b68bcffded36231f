/** Reads the memory limit that Linux control groups put on this process. */
import { readFileSync } from "node:fs";
import path from "node:path";

type Read = (file: string) => string | undefined;

/**
 * Returns the lowest limit of the process' control group and all its parents, in bytes, or Infinity. Node.js reads only
 * the group itself, but systemd slices and the tasks of some platforms limit a parent.
 */
export function controlGroupMemoryBytes(read: Read = readIfPossible): number {
  const limits = (read("/proc/self/cgroup") ?? "").split("\n").flatMap((line) => {
    const [, controllers, group] = /^\d+:([^:]*):(\/.*)$/.exec(line) ?? [];
    if (controllers === undefined || group === undefined) return [];
    if (controllers === "") return withParents("/sys/fs/cgroup", group, ["memory.max", "memory.high"]);
    const isVersion1 = controllers.split(",").includes("memory");
    return isVersion1 ? withParents("/sys/fs/cgroup/memory", group, ["memory.limit_in_bytes"]) : [];
  });
  // A file says "max" if it sets no limit.
  return Math.min(...limits.map((file) => Number(read(file)) || Infinity));
}

function withParents(root: string, group: string, files: readonly string[]): readonly string[] {
  const own = files.map((file) => path.posix.join(root, group, file));
  return group === "/" ? own : [...own, ...withParents(root, path.posix.dirname(group), files)];
}

function readIfPossible(file: string): string | undefined {
  try {
    return readFileSync(file, "latin1");
  } catch {
    return undefined;
  }
}
