/**
 * The deadline of a lease, a wait or a hold. After a start, log time may lag the clock for a minute, until it is
 * corrected (docs/design/state-machine.md#clocks). A deadline by the clock alone would be reached only after the
 * correction, and one in log time alone would be reached too early when log time jumps. So a deadline is reached when
 * both have advanced far enough. This works within that minute as well as later, and is never early.
 */
import { type Codec, codec } from "@quipu/core";

/** Log time, and the clock of the record's writer. `clockMs` equals log time unless that clock is ahead. */
export interface Now {
  readonly logTimeMs: number;
  readonly clockMs: number;
}

/** A log time and a clock time. The deadline is reached when both are. */
export type Deadline = Now;

export function deadlineIn(ms: number, { logTimeMs, clockMs }: Now): Deadline {
  return { logTimeMs: logTimeMs + ms, clockMs: clockMs + ms };
}

/** Returns the deadline that is `ms` after `deadline`. */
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
 * Reschedules a deadline whose log time has come but whose clock time has not. The log time of the result is in the
 * future unless the deadline is reached. `msMax` is the longest duration that it can have been given: if the clock says
 * that more is left, the clock has gone backwards, and `msMax` counts.
 */
export function adjusted(deadline: Deadline, msMax: number, now: Now): Deadline {
  if (deadline.logTimeMs > now.logTimeMs || isReached(deadline, now)) return deadline;
  return deadlineIn(Math.min(deadline.clockMs - now.clockMs, msMax), now);
}

export const deadlineCodec: Codec<Deadline> = codec.struct<Deadline>({
  logTimeMs: codec.varint,
  clockMs: codec.varint,
});
