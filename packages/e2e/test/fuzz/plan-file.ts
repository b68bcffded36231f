/** The plans of generated scenarios. They have every kind of limit, and are so small that a few requests fill them. */

/** The user `shop` may write these keys. */
export const planPrefix = "cart:";
/** The first has the slot of the keys with the tag `{t}`. */
export const planCustomers: readonly string[] = ["{t}", "{b}", "{c}"].map((tag) => planPrefix + tag);

/** Returns the file as one word of JSON. The plan `large` and the shared limits grow with `size`. */
export function planFile(size: number, hasSharedLimits: boolean): string {
  const monthly = { meter: "tokens", every: "period", keep: 1_000 };
  const small = {
    pace: { meter: "requests", per: "key", rate: "6/minute", burst: 3 },
    running: { concurrent: 2 },
    monthly: { ...monthly, included: 10 },
    trial: { meter: "tokens", max: 5, enforce: false },
  };
  const large = {
    session: { meter: "requests", max: 5, every: "30s", from: "first-use" },
    // oxlint-disable-next-line unicorn/no-thenable -- The plans file has this field.
    monthly: { ...monthly, included: size, then: "credit", paidMax: 15 },
  };
  const shared = { pool: { meter: "tokens", max: 4 * size, every: "minute" }, seats: { concurrent: 4 } };
  const file = { prefix: planPrefix, default: "small", period: { every: "minute" }, plans: { small, large } };
  return JSON.stringify(hasSharedLimits ? { ...file, shared } : file);
}
