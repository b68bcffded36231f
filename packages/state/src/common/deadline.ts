/**
 * The end of a lease, a wait or a hold. After a start, log time may be behind the clock for a minute, until it is put right (decision 0025). An end
 * by the clock alone would come only then, and one in log time alone would come too early when log time is put right. So it comes when both
 * have gone on for long enough: within that minute as well as later, and never early.
 */
import type { ByteReader, ByteWriter } from "@quipu/core";

/** Log time, and the clock of whoever has written the record; it is log time unless it is ahead. */
export interface Now {
  readonly logTimeMs: number;
  readonly clockMs: number;
}

/** Both have to be reached. */
export type Deadline = Now;

export function deadlineIn(ms: number, { logTimeMs, clockMs }: Now): Deadline {
  return { logTimeMs: logTimeMs + ms, clockMs: clockMs + ms };
}

/** So much after another. */
export const deadlineAfter = (deadline: Deadline, ms: number): Deadline => deadlineIn(ms, deadline);

export function laterOf(left: Deadline, right: Deadline): Deadline {
  return {
    logTimeMs: Math.max(left.logTimeMs, right.logTimeMs),
    clockMs: Math.max(left.clockMs, right.clockMs),
  };
}

export const isReached = (deadline: Deadline, now: Now): boolean =>
  deadline.logTimeMs <= now.logTimeMs && deadline.clockMs <= now.clockMs;

/**
 * The same deadline, to be looked at again when its log time comes, which is later than now unless it is reached. `msMax`: what it was given at
 * most. If the clock says that more is left, it was set back, and does not count.
 */
export function adjusted(deadline: Deadline, msMax: number, now: Now): Deadline {
  if (deadline.logTimeMs > now.logTimeMs || isReached(deadline, now)) return deadline;
  return deadlineIn(Math.min(deadline.clockMs - now.clockMs, msMax), now);
}

export function writeDeadline(writer: ByteWriter, { logTimeMs, clockMs }: Deadline): void {
  writer.varint(logTimeMs);
  writer.varint(clockMs);
}

export function readDeadline(reader: ByteReader): Deadline {
  return { logTimeMs: reader.varint(), clockMs: reader.varint() };
}
