/**
 * Makes parts of a hold whose counters are no longer on one shard, as the coordinator does for a hold on several shards
 * (docs/design/state-machine.md#holds): one for each slot besides that of the id.
 */
import { type HoldContent, sharesOfHold } from "../tables/holds/hold.ts";

export interface SpreadEntry {
  readonly name: Uint8Array;
  readonly content: HoldContent;
}

/** Returns the entries into which a hold is cut, the primary first. */
export function spreadHold(name: Uint8Array, { owner, amounts }: HoldContent): readonly SpreadEntry[] {
  const [primary, ...others] = sharesOfHold(name, amounts);
  const parts = others.map(({ key, places, amounts: own }) => ({
    key,
    places,
    counters: own.map((amount) => amount.key),
  }));
  return [
    { name, content: { owner, amounts: primary.amounts, spread: { type: "primary", places: primary.places, parts } } },
    ...others.map(({ key, amounts: own }): SpreadEntry => ({
      name: key,
      content: { owner, amounts: own, spread: { type: "part", primary: name } },
    })),
  ];
}
