/** Limits of import, export and recount. */
import { defaultLimits } from "@quipu/state";

/** What a Quipu server stores. */
export const keyBytesMax: number = defaultLimits.keyBytesMax;
export const stringBytesMax: number = defaultLimits.valueBytesMax;

/** In progress at a time: changes, and kibibytes of their values. Enough to fill the SDK's batches, and far below its own limits. */
export const changesOpenMax = 16_384;

/** Of the problems and differences, a report names so many, and counts the others. */
export const namedMax = 10_000;
