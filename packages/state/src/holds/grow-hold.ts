/** Lets an open hold reserve more of its counters, all or nothing. What it adds belongs to the current window and grants. */
import { samePosition } from "@quipu/tables/common/keys";
import { failure, type OutcomeValue, refusedName } from "@quipu/tables/common/outcome";
import { compareBytes } from "@quipu/tables/common/store-key";
import {
  type Amount,
  bookedOf,
  type FoundHold,
  type HeldAmount,
  type HoldContent,
  type Portion,
  portionsOf,
  totalOf,
} from "@quipu/tables/holds/hold";
import type { State } from "@quipu/tables/state";
import { refusalOfAdd } from "../access/apply-run.ts";
import { refusalOfAmount } from "../access/hold-refusal.ts";
import { afterSteps } from "../common/fold.ts";
import { isSmaller, minus, refusalOfSign, withPortions } from "./booking.ts";
import type { Phase, Settle } from "./commands.ts";
import { endedWindowMs, goneCounter, idOf } from "./known-hold.ts";
import { refusalOfWindows, reserve } from "./open-hold.ts";

/** A hold gets a further portion only in a new window or after the end of a grant, and each part uses up the oldest. */
const portionsMax = 16;
/** About the most by which the encoding of an amount grows. */
const portionBytes = 48;

/**
 * Raises the totals of the hold to `wanted`, which names only its counters, in the order in which they may refuse.
 * `outcomeOf` builds the reply from the new amounts.
 */
export function growHold(
  state: State,
  operation: Settle,
  hold: FoundHold,
  content: HoldContent,
  wanted: readonly Amount[],
  outcomeOf: (amounts: readonly HeldAmount[]) => OutcomeValue,
  phase: Phase,
): OutcomeValue {
  const [{ counters, holds }, { database }, held] = [state, operation, content.amounts];
  const growths = new Map<HeldAmount, Amount>();
  for (const total of wanted) {
    const { key } = total;
    const own = held.find((each) => compareBytes(each.key, key) === 0) as HeldAmount;
    const opposite = refusalOfSign(total, own);
    if (opposite !== undefined) return opposite;
    if (!isSmaller(totalOf(own), total.delta)) continue;
    const growth = { key, delta: minus(total.delta, totalOf(own)) };
    const refusal = phase === "decided" ? undefined : refusalOfGrowth(state, operation, hold, own, growth);
    if (refusal !== undefined) return refusal;
    growths.set(own, growth);
  }
  const missing = [...growths.values()].filter(({ key }) => counters.find(database, key) < 0);
  const newBytes = missing.reduce((sum, { key }) => sum + key.length, growths.size * portionBytes);
  if (phase !== "decided" && !state.shardHasRoom(missing.length, newBytes)) return failure("OVERLOADED");
  // Its size does not depend on the amounts.
  if (!state.context.takesOutcome(outcomeOf(held))) return failure("VALUE_TOO_LARGE");
  if (growths.size === 0 || phase === "check") return outcomeOf(held);
  holds.giveBack(hold.id, held);
  const amounts = held.map((own) => {
    const growth = growths.get(own);
    return growth === undefined ? own : grown(own, reserve(state, database, growth));
  });
  holds.rewrite(hold.id, { ...content, amounts });
  holds.take(hold.id, amounts);
  return outcomeOf(amounts);
}

function refusalOfGrowth(
  state: State,
  { database, key: name }: Settle,
  { openedAtMs }: FoundHold,
  own: HeldAmount,
  { key, delta }: Amount,
): OutcomeValue | undefined {
  const { counters, holds, context } = state;
  const portions = portionsOf(own);
  const isLost = (portion: Portion): boolean =>
    holds.isGone(database, key, portion) && endedWindowMs(state, { database, key }, portion, openedAtMs) === 0;
  if (portions.some(isLost)) return goneCounter("GONE", name, key);
  if (portions.length >= portionsMax)
    return failure("INVALID_ARGUMENT", { type: "overgrown", id: idOf(name), key: refusedName(key) });
  const [id, amount] = [counters.lookup(database, key, 0, key.length), { database, key, delta }];
  // A job that is running can go on even if its user has reached its limits.
  const code = context.exempt(context.exhausted, () => refusalOfAdd(state, id, amount));
  return code === null ? refusalOfWindows(state, amount, id) : refusalOfAmount(state, id, amount, code);
}

function grown(own: HeldAmount, { delta, mark, windowEndMs, afterGrant }: Portion): HeldAmount {
  const portions = portionsOf(own);
  const last = portions.at(-1) as Portion;
  const isSameCounter = mark === null || last.mark === null ? mark === last.mark : samePosition(mark, last.mark);
  const joins = isSameCounter && afterGrant === last.afterGrant;
  const added = { delta: joins ? afterSteps(last.delta, delta, 1) : delta, mark, windowEndMs, afterGrant };
  return withPortions(own, [...(joins ? portions.slice(0, -1) : portions), added], bookedOf(own));
}
