/** Unbooked passes: the usage and the cancellations that the client has given up sending. */
import type { Admission, Attributes, Pairs } from "./decision.ts";
import { entriesOf } from "./input.ts";

/** Usage that may not be booked, or an admission that may not be undone. It is plain JSON. Pass it to `plans.resend()`. */
export interface UnbookedPass {
  readonly prefix: string;
  readonly customer: string;
  readonly id: string;
  /** "cancel" for a request that was refused, but whose admission may have been booked. */
  readonly action: "finish" | "cancel";
  /** The server's time of the admission, in milliseconds since the Unix epoch. */
  readonly atMs: number;
  /** The amounts and attributes of the admission. */
  readonly use: Readonly<Record<string, number>>;
  readonly per: Attributes;
  /** What the pass has used besides. */
  readonly totals: Readonly<Record<string, number>>;
  /** Why it is unbooked. */
  readonly reason: string;
}

export function unbookedPass(
  { prefix, customer, id, atMs, use, per }: Admission,
  action: UnbookedPass["action"],
  totals: Pairs,
  reason: string,
): UnbookedPass {
  const recordOf = <Value>(pairs: Pairs): Record<string, Value> => Object.fromEntries(entriesOf<Value>(pairs));
  const amounts = { use: recordOf<number>(use), per: recordOf<string>(per), totals: recordOf<number>(totals) };
  return { prefix, customer, id, action, atMs, ...amounts, reason };
}

export function describePass({ prefix, customer, id, action, use, totals }: UnbookedPass): string {
  const name = `pass ${JSON.stringify(id)} of ${JSON.stringify(`${prefix}{${customer}}`)}`;
  if (action === "cancel") return `the cancellation of ${name}`;
  return `${name} with ${JSON.stringify(use)} and ${JSON.stringify(totals)}`;
}
