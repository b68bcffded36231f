/** Finds the tail of the log when a replica starts. All records below it are replayed before any client is served. */
import type { Clock, Lsn } from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import { isTemporary } from "../common/log-errors.ts";

/** Wait before a log without a quorum is asked again. */
const tailRetryMs = 100;

/**
 * Returns the tail, and retries while the log has no quorum. Once the replica is stopped, rejects with the error of
 * `throwIfStopped`.
 */
export async function firstTail(
  log: Pick<VirtualLog, "tail">,
  clock: Pick<Clock, "setTimer">,
  throwIfStopped: () => void,
): Promise<Lsn> {
  for (;;) {
    try {
      const { tail } = await log.tail();
      throwIfStopped();
      return tail;
    } catch (error) {
      throwIfStopped();
      if (!isTemporary(error)) throw error;
    }
    await new Promise<void>((resolve) => void clock.setTimer(tailRetryMs, resolve));
    throwIfStopped();
  }
}
