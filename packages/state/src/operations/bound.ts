/**
 * Q.BOUND: sets, keeps or clears each end. array [min | nil, max | nil], the bounds in force afterwards | error
 * BOUND_EXCLUDES_VALUE unless `force`, NOT_PERMITTED past the rule with `withinRule`. A counter's own bound overrides
 * the rule until the counter is deleted. Creates the key with value 0 if it gets a bound of its own.
 */
import { type Codec, codec, type Int64, int64Compare } from "@quipu/core";
import { effectiveBound, goesPast } from "../access/bounds.ts";
import { ensureCounter } from "../access/windows.ts";
import { keyFields } from "../common/codec-fields.ts";
import { type BoundEnd, maximumEnd, minimumEnd, unbounded } from "../common/counter-entry.ts";
import type { KeyName } from "../common/keys.ts";
import { array, failure } from "../common/outcomes.ts";
import type { EffectiveRule } from "../tables/rules/rule-set.ts";
import { boundsOutcome } from "./describe.ts";
import { oneKey, type WriteKind } from "./kind.ts";

/** The change to one bound. "clear": no bound, even if the rule has one. "rule": use the rule's bound. */
type Change = Int64 | "keep" | "clear" | "rule";

export interface Bound extends KeyName {
  readonly type: "bound";
  readonly minimum: Change;
  readonly maximum: Change;
  readonly force: boolean;
  /** Set if the user is not an admin, and so may only set bounds within those of the rule. */
  readonly withinRule?: true;
}

/** Undefined means that a number follows. */
const changeTag = codec.oneOf(["keep", "clear", undefined, "rule"]);

const changeCodec: Codec<Change> = {
  bytesMin: 1,
  write(writer, change) {
    changeTag.write(writer, typeof change === "string" ? change : undefined);
    if (typeof change !== "string") writer.int64(change);
  },
  read: (reader) => changeTag.read(reader) ?? reader.int64(),
};

/** The two flags share a byte. */
const boundCodec = codec.mapped(
  codec.struct<
    Omit<Bound, "type" | "force" | "withinRule"> & { readonly flags: Record<"force" | "withinRule", boolean> }
  >({
    ...keyFields,
    minimum: changeCodec,
    maximum: changeCodec,
    flags: codec.bits(["force", "withinRule"]),
  }),
  (operation: Bound) => ({
    ...operation,
    flags: { force: operation.force, withinRule: operation.withinRule === true },
  }),
  ({ flags: { force, withinRule }, ...fields }): Bound => ({
    type: "bound",
    ...fields,
    force,
    ...(withinRule && { withinRule }),
  }),
);

export const bound: WriteKind<Bound> = {
  opcode: 25,
  level: 1,
  mode: "write",
  keys: oneKey,
  growsOnly: () => true,
  encoding: boundCodec,
  apply(state, operation) {
    const { counters } = state;
    const { database, key } = operation;
    const tooLarge = state.refusalOfLength(key);
    if (tooLarge !== null) return failure(tooLarge);
    const found = counters.find(database, key);
    const value = found < 0 ? 0 : counters.value(found);
    if (typeof value === "object") return failure("NOT_AN_INTEGER");
    const rule = counters.rules.find(database, key);
    const { withinRule } = operation;
    if (
      withinRule === true &&
      (isPast(operation.minimum, rule, minimumEnd) || isPast(operation.maximum, rule, maximumEnd))
    )
      return failure("NOT_PERMITTED", { type: "ruledBound", key: key.slice() });
    const ownMinimum = ownAfter(
      operation.minimum,
      found < 0 ? null : counters.ownBound(found, minimumEnd),
      rule,
      minimumEnd,
    );
    const ownMaximum = ownAfter(
      operation.maximum,
      found < 0 ? null : counters.ownBound(found, maximumEnd),
      rule,
      maximumEnd,
    );
    const minimum = effectiveBound(rule, minimumEnd, ownMinimum);
    const maximum = effectiveBound(rule, maximumEnd, ownMaximum);
    const bounds = array(boundsOutcome(minimum, maximum));
    if (operation.minimum === "keep" && operation.maximum === "keep") return bounds;
    if (minimum !== null && maximum !== null && int64Compare(minimum, maximum) > 0) return failure("INVALID_ARGUMENT");
    // The held amounts must fit too.
    const place = counters.lookup(database, key, 0, key.length);
    const lowest = place < 0 ? value : withHeld(value, counters.held.sum(place, minimumEnd));
    const highest = place < 0 ? value : withHeld(value, counters.held.sum(place, maximumEnd));
    const isExcluded = (minimum !== null && lowest < minimum) || (maximum !== null && highest > maximum);
    if (!operation.force && isExcluded) return failure("BOUND_EXCLUDES_VALUE");
    if (found < 0 && ownMinimum === null && ownMaximum === null) return bounds;
    if (found < 0 && state.refusalOfStoring(-1, database, key.length, 0) !== null) return failure("OVERLOADED");
    const id = found >= 0 ? found : ensureCounter(state, database, key);
    counters.setBound(id, minimumEnd, ownMinimum);
    counters.setBound(id, maximumEnd, ownMaximum);
    counters.setVersion(id, state.lsn, state.index);
    return bounds;
  },
};

function withHeld(value: Int64, held: Int64): number | bigint {
  return held === 0 ? value : BigInt(value) + BigInt(held);
}

/** True if the counter could leave the bounds of its rule at this end. */
function isPast(change: Change, rule: EffectiveRule, end: BoundEnd): boolean {
  if (change === "keep" || change === "rule") return false;
  return goesPast(change === "clear" ? (unbounded[end] as Int64) : change, rule, end);
}

/** Returns the counter's own bound after the change. Null if it has none, so that the rule applies. */
function ownAfter(change: Change, present: Int64 | null, rule: EffectiveRule, end: BoundEnd): Int64 | null {
  if (change === "keep") return present;
  if (change === "rule") return null;
  if (change !== "clear") return change;
  // "No bound" is stored only to override a rule. Otherwise nothing is stored, so that a later rule applies to this
  // counter too.
  return effectiveBound(rule, end, null) === null ? null : (unbounded[end] as Int64);
}
