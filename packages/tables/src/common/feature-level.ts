/**
 * Feature levels (docs/design/state-machine.md#feature-levels). The level in force decides what is written and what
 * commands mean, so that two versions can run side by side. A new command, format or meaning needs a new level.
 */
import { requireSupported } from "@quipu/core";

/**
 * Stands for the level in a record that raises none, and in a state until a record has brought one. No cluster has it.
 * Version 1.0 stores and hashes this number in those places too, so it must stay.
 */
export const noFeatureLevel = 1;
/** The lowest level at which this version can run a cluster: that of version 1.0. */
export const featureLevelMin = 2;
/** The level from which commands have the meanings of version 2.0. */
export const version2Level = 3;
/** The highest level that this version understands. A new cluster begins at this level. */
export const featureLevelMax = 3;

/** Throws VERSION_TOO_OLD or VERSION_TOO_NEW unless a version whose highest level is `max` can load a state of this level. */
export function requireStateLevel(level: number, max: number): void {
  if (level !== noFeatureLevel) requireSupported("the state has feature level", level, { min: featureLevelMin, max });
}
