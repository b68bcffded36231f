/** Lowers the CPU priority of a command, so that it does not slow down a server on the same machine. */
import { readdirSync } from "node:fs";
import { getPriority, setPriority } from "node:os";

const niceness = 10;

/** Never raises the priority: only root may do that, and the command may have been started with `nice`. */
export function lowerPriority(): void {
  try {
    // On Linux, each thread has its own priority, and those of Node.js exist already.
    const threads = process.platform === "linux" ? readdirSync("/proc/self/task").map(Number) : [0];
    for (const thread of threads) if (getPriority(thread) < niceness) setPriority(thread, niceness);
  } catch {
    // A sandbox may forbid these calls. The command still works.
  }
}
