/** Windows and periods that are short enough to end many times in a run. */
import type { Operation, Rule } from "@quipu/state";

const offsets = [{ fromMs: 0, offsetMs: 0 }];

export function millisecondWindow(count: number): NonNullable<Rule["window"]> {
  return { unit: "ms", count, anchorMs: 0, zone: "UTC", offsets, knownUntilMs: 2 ** 46 };
}

export function millisecondPeriod(
  count: number,
  anchorMs: number,
): Extract<Operation, { readonly type: "setPeriod" }>["period"] {
  return { unit: "ms", count, anchorMs, zone: "UTC", zoneRules: { offsets, yearly: [] } };
}
