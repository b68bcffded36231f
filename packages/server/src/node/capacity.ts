/** Watches the memory of this process, and the disk of its data directory. */
import path from "node:path";
import { CapacityWatch } from "@quipu/cluster";
import { SpareFile } from "@quipu/platform/ports/spare-file";
import { WatchedPath } from "@quipu/platform/ports/watched-path";
import type { Closers } from "@quipu/platform/process/closers";
import { readMemory } from "@quipu/platform/process/machine";
import type { Configuration } from "../config/settings.ts";
import type { NodeRuntime } from "../runtime/node-runtime.ts";
import { memoryBytesOf } from "../runtime/runtime-start.ts";

export async function watchCapacity(
  configuration: Configuration,
  runtime: NodeRuntime,
  parts: Omit<ConstructorParameters<typeof CapacityWatch>[0], "read">,
  closers: Closers,
): Promise<CapacityWatch> {
  const directory = path.resolve(configuration.dataDirectory);
  const spare = new SpareFile(directory);
  const watched = new WatchedPath(directory);
  const capacity = new CapacityWatch({
    ...parts,
    datastoreRoom: () => runtime.datastoreRoom,
    isSpared: (capacities, ceilings) => runtime.dropOut?.check(capacities, ceilings) === true,
    standbyStates: () => runtime.watched?.map.shards.flatMap((shard) => runtime.watched?.machineOf(shard) ?? []) ?? [],
    read: async () => {
      await spare.refill();
      return { ...(await watched.readDisk()), ...readMemory(), memoryBytes: memoryBytesOf(configuration) };
    },
    glance: async () => ({
      freeDiskBytes: (await watched.readDisk()).freeDiskBytes,
      residentBytes: process.memoryUsage.rss(),
      memoryBytes: memoryBytesOf(configuration),
    }),
  });
  closers.add("the memory and disk watcher", () => capacity.close());
  await capacity.check();
  return capacity;
}
