/**
 * Reads the state of a hold on its primary shard, for other shards: nil if it is forgotten, or array [1 if it is open,
 * else 0; the log time before which it does not end; its counters; their places in the request, if it has parts; array
 * of its parts, each [name, counters, places]].
 */
import { keyFields } from "../common/codec-fields.ts";
import type { KeyName } from "../common/keys.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import { array, bytes, integer, nil, one, zero } from "../common/outcomes.ts";
import { holdOpen } from "../tables/holds/hold.ts";
import { oneKey, type ReadKind } from "./kind.ts";

function keysOutcome(keys: readonly Uint8Array[]): OutcomeValue {
  return array(keys.map((key) => bytes(key.slice())));
}

/** `key` is the id of the hold. */
export interface HoldHead extends KeyName {
  readonly type: "holdHead";
}

export const holdHead: ReadKind<HoldHead> = {
  opcode: 93,
  level: 1,
  mode: "read",
  on: "anything",
  keys: oneKey,
  encoding: keyFields,
  evaluate({ holds }, { database, key }) {
    const id = holds.find(database, key);
    if (id < 0) return nil;
    const { amounts, spread } = holds.hasContent(id) ? holds.content(id) : { amounts: [], spread: null };
    const { places, parts } = spread?.type === "primary" ? spread : { places: [], parts: [] };
    return array([
      holds.state(id) === holdOpen ? one : zero,
      integer(holds.dueAtMs(id)),
      keysOutcome(amounts.map((amount) => amount.key)),
      array(places.map(integer)),
      array(
        parts.map((part) =>
          array([bytes(part.key.slice()), keysOutcome(part.counters), array(part.places.map(integer))]),
        ),
      ),
    ]);
  },
};
