/** Limits the processor time of a process with a control group (Linux, version 1 or 2), to imitate a slow machine. */
import { existsSync, mkdirSync, rmdirSync, writeFileSync } from "node:fs";
import path from "node:path";

const isVersion1 = existsSync("/sys/fs/cgroup/cpu/cpu.cfs_quota_us");
/** With the usual 100 ms, a process would run in bursts, and each message would wait long for the next one. */
const periodMicroseconds = 10_000;

export class CpuQuota {
  readonly #directory: string;

  /** Throws if this user may not make control groups. A group that an interrupted run has left is used again. */
  constructor(name: string) {
    this.#directory = path.join("/sys/fs/cgroup", isVersion1 ? "cpu" : "", `quipu-bench-${name}`);
    mkdirSync(this.#directory, { recursive: true });
    this.limit(undefined);
  }

  /** The limit is for all threads together. */
  add(pid: number): void {
    this.#write("cgroup.procs", pid);
  }

  /** Undefined lifts the limit. */
  limit(cores: number | undefined): void {
    const quota = cores === undefined ? undefined : Math.round(cores * periodMicroseconds);
    if (isVersion1) {
      this.#write("cpu.cfs_period_us", periodMicroseconds);
      this.#write("cpu.cfs_quota_us", quota ?? -1);
    } else this.#write("cpu.max", `${quota ?? "max"} ${periodMicroseconds}`);
  }

  /** Its processes must have ended. */
  remove(): void {
    rmdirSync(this.#directory);
  }

  #write(file: string, value: number | string): void {
    // Only the kernel makes these files. Without control groups, this must fail.
    writeFileSync(path.join(this.#directory, file), String(value), { flag: "r+" });
  }
}
