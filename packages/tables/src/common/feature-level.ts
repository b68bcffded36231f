/**
 * Feature levels (docs/design/state-machine.md#feature-levels). The level in force decides what is written and what
 * commands mean, so that two versions can run side by side. A new command, format or meaning needs a new level.
 *
 * Level 1 is that of the builds before the first release, level 2 that of version 1.0, and level 3 that of version 2.0.
 */
import { requireSupported } from "@quipu/core";

/** The level of an empty state, and of data that names no level. */
export const firstFeatureLevel = 1;
/** The lowest level at which this version can run a cluster. */
export const featureLevelMin = 1;
/** The level from which commands have the meanings of version 2.0. */
export const version2Level = 3;
/** The highest level that this version understands. A new cluster begins at this level. */
export const featureLevelMax = 3;

/** Throws VERSION_TOO_OLD or VERSION_TOO_NEW unless a version whose highest level is `max` can load a state of this level. */
export function requireStateLevel(level: number, max: number): void {
  requireSupported("the state has feature level", level, { min: featureLevelMin, max });
}
