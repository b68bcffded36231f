/**
 * Feature levels (docs/design/state-machine.md#feature-levels). During an upgrade, the level in force decides what
 * commands mean, so that all replicas do the same. A new command, or a change of meaning, raises the highest level.
 */

/** The level of a new cluster. */
export const firstFeatureLevel = 1;
/** The highest level that this version understands. A record contains the level that its reader needs. */
export const featureLevelMax = 1;
