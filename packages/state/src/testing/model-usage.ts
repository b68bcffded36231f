/** Models where usage is booked, and what is held for the estimates of open passes. */
import { holdsIn } from "./model-books.ts";
import type { ModelAmount, ModelHold, ModelPortion } from "./model-held.ts";
import { least, type ModelLimit, most, sumOf } from "./model-limits.ts";
import { rateFor } from "./model-rates.ts";
import { type ModelState, spent } from "./model-state.ts";

/** Adds to a counter in its present window, whatever its bounds. */
export function addTo(state: ModelState, database: number, key: string, amount: bigint): void {
  const value = (state.valueOrFirst(database, key) as bigint) + amount;
  if (amount !== 0n) state.put(database, key, value, state.get(database, key)?.expiresAtMs);
}

/** Starts the present window of a limit. */
function begin(of: ModelLimit): void {
  if (of.part() === undefined) of.state.put(of.customer.database, of.keyOf(), 0n, undefined);
}

/** Adds to a part of a limit, in the period of its pass. */
export function addToPart(of: ModelLimit, part: string, amount: bigint): void {
  if (amount === 0n) return;
  const { state, past } = of;
  const [{ database }, key] = [of.customer, of.keyOf(part)];
  if (past !== undefined) {
    const { maximum: limit } = state.boundsOf(database, key);
    const windows = of.windowsOf(part);
    const own = windows.findLast(({ endMs }) => endMs === past.endMs) ?? {
      ...past,
      used: 0n,
      limit,
      born: state.nextSerial(),
    };
    const all = [...windows.filter((each) => each !== own), { ...own, used: own.used + amount }];
    state.setWindows(
      database,
      key,
      all.sort((left, right) => left.endMs - right.endMs),
    );
    return state.enter(database, key, "booked", amount);
  }
  if (part !== "") begin(of);
  addTo(state, database, key, amount);
}

/** Returns the oldest `amount` of negative portions, and the rest. */
function oldest(portions: readonly ModelPortion[], amount: bigint): readonly [ModelPortion[], ModelPortion[]] {
  const taken = portions.map((each, at) => ({
    ...each,
    delta: -most(0n, least(-each.delta, amount + sumOf(portions.slice(0, at)))),
  }));
  const rest = portions.map((each, at) => ({ ...each, delta: each.delta - (taken[at] as ModelPortion).delta }));
  return [taken.filter(({ delta }) => delta !== 0n), rest.filter(({ delta }) => delta !== 0n)];
}

/** Books to the allowance, then to credit, then as debt. `estimated` is the part for which the pass has held. */
export function bookAllowance(
  of: ModelLimit,
  amount: bigint,
  estimated: bigint,
): { readonly included: bigint; readonly paid: bigint } {
  const { state, terms, creditKey } = of;
  const { database } = of.customer;
  const rest = of.beyond(amount);
  addToPart(of, "", amount - rest);
  let paid = 0n;
  if (terms.usesCredit && rest > 0n) {
    const [drawn, reserved] = oldest(of.reserved, least(rest, estimated));
    const before = state.get(database, creditKey)?.grants ?? [];
    const grants = spent(before, rest, drawn);
    // What stays of a grant that has ended is there for other holds, and no debt takes from it.
    const ended = (all: typeof before): bigint =>
      all.reduce((sum, { left, endedAt }) => (endedAt === undefined ? sum : sum + left), 0n);
    const spendable = ended(before) - ended(grants) + most(0n, of.balance - ended(before));
    paid = most(0n, least(rest, spendable, terms.paidMax - of.used(".paid")));
    addTo(state, database, creditKey, -rest);
    state.setGrants(database, creditKey, grants);
    if (drawn.length > 0) putReserve(of, reserved);
  }
  addToPart(of, ".paid", paid);
  addToPart(of, ".debt", rest - paid);
  return { included: amount - rest, paid };
}

/** Gives a rate back what was booked at `sinceMs` and not used, less all that has drained since. */
export function refund(of: ModelLimit, unused: bigint, sinceMs: number): void {
  const rate = rateFor(of.state, of.customer.database, of.keyOf());
  if (rate === undefined) return;
  const { amount, intervalMs } = rate;
  const parts = BigInt(of.state.logTimeMs - sinceMs) * BigInt(amount);
  const drained = (parts + BigInt(intervalMs - 1)) / BigInt(intervalMs);
  addToPart(of, "", -most(0n, least(unused - drained, of.used())));
}

export function amountOf(key: string, portions: readonly ModelPortion[]): ModelAmount {
  return { key, opened: sumOf(portions), booked: 0n, portions };
}

/** Returns an amount that is held of a limit in the period of its pass. It starts a window. */
export function portionOf(of: ModelLimit, delta: bigint, part: string = ""): ModelPortion {
  if (of.state.windowEndMs(of.customer.database, of.keyOf()) !== undefined) begin(of);
  // What is held of a rate outlasts its counter.
  const born = of.limit.kind === "rate" ? null : (of.part(part)?.born ?? null);
  return { delta, born, serial: of.state.nextSerial(), windowEndMs: of.part()?.endMs };
}

/** Stores the hold of a pass or of a reserve. */
export function putHold(
  state: ModelState,
  hold: Pick<ModelHold, "database" | "id" | "amounts" | "expiresAtMs" | "early">,
): void {
  const rest = { request: "", owner: undefined, openedAtMs: state.logTimeMs, state: "open", spread: null } as const;
  state.holds.set(`${hold.database}/${hold.id}`, { ...hold, ...rest, isOfPlan: true });
}

/** A reserve outlasts every pass. */
const reserveMs = 3 * 86_400_000;

/** The amounts of 0 keep the paid part and the debt from becoming final. */
function putReserve(of: ModelLimit, portions: readonly ModelPortion[]): void {
  const { state, reserveId: id } = of;
  const parts = [".paid", ".debt"].filter((part) => of.part(part)?.born !== undefined);
  const amounts = [
    ...(portions.length === 0 ? [] : [amountOf(of.creditKey, portions)]),
    ...parts.map((part) => amountOf(of.keyOf(part), [portionOf(of, 0n, part)])),
  ];
  const { database } = of.customer;
  putHold(state, { database, id, amounts, expiresAtMs: state.clockMs + reserveMs, early: undefined });
}

/** Reserves as much credit as the open estimates of a period exceed `size` by. What is no longer needed is the oldest. */
export function keepReserve(of: ModelLimit, size: bigint, mayGrow: boolean): void {
  const { state, creditKey } = of;
  const { database } = of.customer;
  const born = of.part()?.born;
  if (born === undefined || holdsIn(state, of.keyOf(), born).length === 0)
    return void state.holds.delete(`${database}/${of.reserveId}`);
  const missing = of.beyond(of.held, size) + sumOf(of.reserved);
  const credit = state.get(database, creditKey);
  const added = { delta: -missing, born: credit?.born ?? null, serial: state.nextSerial(), windowEndMs: undefined };
  putReserve(of, missing > 0n && mayGrow ? [...of.reserved, added] : oldest(of.reserved, -missing)[1]);
}
