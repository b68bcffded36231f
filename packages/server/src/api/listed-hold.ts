/** Converts an open hold to the form in which the HTTP interface and the web page list it. */
import type { OutcomeValue } from "@quipu/state";
import { integerText, itemsOf, textOf } from "../common/outcome-values.ts";

/** An open hold. Its integers are decimal strings. */
export interface ListedHold {
  readonly id: string;
  readonly owner: string | null;
  readonly openedAtMs: string;
  readonly endsAtMs: string;
  readonly amounts: readonly { readonly key: string; readonly delta: string }[];
}

/** Converts an outcome of the form [id, owner | nil, opened at, ends at, key, amount, key, amount, …]. */
export function listedHold(hold: OutcomeValue): ListedHold {
  const [id, owner, openedAtMs, endsAtMs, ...rest] = itemsOf(hold);
  const amounts: ListedHold["amounts"][number][] = [];
  for (let at = 0; at + 1 < rest.length; at += 2) {
    amounts.push({ key: textOf(rest[at]) ?? "", delta: integerText(rest[at + 1]) ?? "0" });
  }
  return {
    id: textOf(id) ?? "",
    owner: textOf(owner),
    openedAtMs: integerText(openedAtMs) ?? "0",
    endsAtMs: integerText(endsAtMs) ?? "0",
    amounts,
  };
}
