/** Lets a command leave the processor to a server on the same machine. */
import { getPriority, setPriority } from "node:os";

const niceness = 5;

/** Never raises the priority: only root may do that, and the command may have been started with `nice`. */
export function lowerPriority(): void {
  try {
    if (getPriority() < niceness) setPriority(niceness);
  } catch {
    // A sandbox may forbid both calls. The command works all the same.
  }
}
