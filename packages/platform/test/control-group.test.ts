/** The memory limit of a process is the lowest one of its control group and all parents. */
import { expect, test } from "vitest";
import { controlGroupMemoryBytes } from "../src/process/control-group.ts";

test.each<[string, Readonly<Record<string, string>>, number]>([
  ["no control groups", {}, Infinity],
  ["no limit", { "/proc/self/cgroup": "0::/app\n", "/sys/fs/cgroup/app/memory.max": "max\n" }, Infinity],
  [
    "a container, which sees itself as the root",
    { "/proc/self/cgroup": "0::/\n", "/sys/fs/cgroup/memory.max": "512\n" },
    512,
  ],
  [
    "a parent with the lower limit",
    {
      "/proc/self/cgroup": "0::/task/app\n",
      "/sys/fs/cgroup/task/app/memory.max": "4096\n",
      "/sys/fs/cgroup/task/memory.high": "1024\n",
    },
    1024,
  ],
  [
    "version 1, in a container that sees the path of the host",
    {
      "/proc/self/cgroup": "5:cpu,cpuacct:/docker/1\n4:memory:/docker/1\n",
      "/sys/fs/cgroup/memory/memory.limit_in_bytes": "2048\n",
    },
    2048,
  ],
])("%s", (_name, files, bytes) => {
  expect(controlGroupMemoryBytes((file) => files[file])).toBe(bytes);
});
