/** Leader election: one process at a time does a job, and another one continues when it fails. */
import { checkRecord } from "./arguments.ts";
import type { Lock, LockOptions } from "./lock.ts";

export interface LeadOptions extends Pick<LockOptions, "forMs" | "owner" | "delayMs"> {
  /** Ends the candidacy. A leader's work has to end by itself: give it this signal too. */
  readonly signal?: AbortSignal;
}

/** In one request; then the candidate asks again. */
const waitMs = 3_600_000;

/**
 * Runs `work` when this process becomes the leader. If it loses the lock, it waits for the end of `work` and is a candidate again; otherwise
 * the end of `work` is the end of all. Resolves to what `work` returns; undefined: `signal` was aborted before.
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
      // What fails because the lock was lost is done by the next leader.
      if (!leadership.signal.aborted) throw error;
    } finally {
      await leadership[Symbol.asyncDispose]();
    }
  }
  return undefined;
}
