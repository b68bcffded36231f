/** Limits of import, export and recount. */
import { defaultLimits } from "@quipu/state";
import type { Entry } from "./entry.ts";

/** The longest key, value and member that a Quipu server stores. */
export const keyBytesMax: number = defaultLimits.keyBytesMax;
export const stringBytesMax: number = defaultLimits.valueBytesMax;
export const memberBytesMax: number = defaultLimits.memberBytesMax;

/**
 * The limit on changes in progress, where each kibibyte of an entry counts as another change. Enough to fill the SDK's
 * batches, and far below its own limits.
 */
export const changesOpenMax = 16_384;

/** Returns the number of changes that an entry counts as. `replaced` is an old value that is sent with it. */
export function weightOf({ key, field, value }: Pick<Entry, "key" | "field" | "value">, replaced?: Uint8Array): number {
  return 1 + Math.floor((key.length + (field?.length ?? 0) + value.length + (replaced?.length ?? 0)) / 1024);
}

/** The maximum number of problems or differences that a report lists. The rest are only counted. */
export const namedMax = 10_000;
