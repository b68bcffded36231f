/** Lowers the CPU priority of a command, so that it does not slow down a server on the same machine. */
import { getPriority, setPriority } from "node:os";

const niceness = 5;

/** Never raises the priority: only root may do that, and the command may have been started with `nice`. */
export function lowerPriority(): void {
  try {
    if (getPriority() < niceness) setPriority(niceness);
  } catch {
    // A sandbox may forbid both calls. The command still works.
  }
}
