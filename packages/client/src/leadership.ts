/** Leader election: one process at a time does a job, and another one continues when it fails. */
import { checkRecord } from "./arguments.ts";
import type { Lock, LockOptions } from "./lock.ts";

export interface LeadOptions extends Pick<LockOptions, "forMs" | "owner" | "delayMs"> {
  /** Ends the candidacy. It does not interrupt running work, so pass this signal to the work too. */
  readonly signal?: AbortSignal;
}

/** The longest wait for the lock in one request. After it, the candidate asks again. */
const waitMs = 3_600_000;

/**
 * Runs `work` when this process becomes the leader. If the lock is lost, waits for `work` to end and becomes a
 * candidate again. Otherwise resolves to the result of `work`, or to undefined if `signal` aborts first.
 */
export async function lead<Result>(
  lock: (options: LockOptions) => Promise<Lock | null>,
  work: (leadership: Lock) => Promise<Result>,
  options: LeadOptions,
): Promise<Result | undefined> {
  checkRecord(options);
  const { signal } = options;
  while (signal?.aborted !== true) {
    const leadership = await lock({ ...options, waitMs }).catch((error: unknown) => {
      if (signal?.aborted === true) return null;
      throw error;
    });
    if (leadership === null) continue;
    try {
      const result = await work(leadership);
      if (!leadership.signal.aborted) return result;
    } catch (error) {
      // If the work failed after the lock was lost, ignore the error: the next leader does the work.
      if (!leadership.signal.aborted) throw error;
    } finally {
      await leadership[Symbol.asyncDispose]();
    }
  }
  return undefined;
}
