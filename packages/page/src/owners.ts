/** The filter by owner above a table of holds. */
import type { OpenHold } from "./overview.ts";

/** The selected owner. Null selects the holds without an owner, and undefined all holds. */
export type ChosenOwner = string | null | undefined;

export interface OwnerChoice {
  readonly owner: ChosenOwner;
  readonly holds: readonly OpenHold[];
}

const choicesMax = 8;

/**
 * Returns the choices: "all" first, then the owners with the most holds. The selected owner stays, even without holds.
 */
export function ownerChoices(all: readonly OpenHold[], chosen: ChosenOwner): readonly OwnerChoice[] {
  const choices: readonly OwnerChoice[] = [...new Set(all.map(({ owner }) => owner))]
    .map((owner) => ({ owner, holds: all.filter((hold) => hold.owner === owner) }))
    .toSorted((left, right) => right.holds.length - left.holds.length);
  const shown = choices.slice(0, choicesMax - 1);
  const isShown = chosen === undefined || shown.some(({ owner }) => owner === chosen);
  const own = choices.find(({ owner }) => owner === chosen) ?? { owner: chosen, holds: [] };
  return [{ owner: undefined, holds: all }, ...shown, ...(isShown ? [] : [own])];
}
