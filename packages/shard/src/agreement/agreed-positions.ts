/**
 * Decides at which positions replicas hash their state, so that the hashes can be compared. The decision depends only
 * on the log, so all replicas choose the same positions, wherever they started to read.
 *
 * The log contains log time. The record that moves log time into a new second is such a position: one per second under
 * load, and every record of a nearly idle log. In addition, the state is hashed at fixed intervals of LSNs: a replica
 * with a wrong log time would otherwise never hash where the others do. If a log becomes idle, the idle rule covers the
 * records after the last such position (comparison.ts): all replicas that have applied everything hash at the end of
 * the log.
 */
import type { Lsn } from "@quipu/core";

/** State of a replica between two records. */
export interface Moment {
  readonly position: Lsn;
  readonly logTimeMs: number;
}

/** `seldom`: replicas hash here even if that is expensive. These positions are a subset of those for cheap hashes. */
export type Occasion = "no" | "often" | "seldom";

const oftenMs = 1_000;
/** Hashing 100,000 changed entries pauses the replica for 10 ms; once in this time, that is acceptable. */
const seldomMs = 8_000;
/** Logs grow by a few thousand records per second at most, so the time limits usually apply first. */
const oftenPositions = 4_096;
const seldomPositions = 32_768;

/** Decides whether to hash the state at `after`. `before` is the state before the last record. */
export function occasionOf(before: Moment, after: Moment): Occasion {
  const crosses = (ms: number, positions: number): boolean =>
    Math.floor(before.logTimeMs / ms) !== Math.floor(after.logTimeMs / ms) ||
    Math.floor(before.position / positions) !== Math.floor(after.position / positions);
  if (!crosses(oftenMs, oftenPositions)) return "no";
  return crosses(seldomMs, seldomPositions) ? "seldom" : "often";
}
