/** Reads the periods of an allowance from the windows of its three counters, as an invoice does. */
import { namedResult } from "@quipu/core";
import { allWindows } from "../../src/access/window-history.ts";
import type { CounterMachine } from "../../src/machine/machine.ts";
import { bytes, type Plain, plain } from "../bench.ts";

export interface Totals {
  included: number;
  paid: number;
  debt: number;
}

export interface BilledPeriod extends Totals {
  readonly startMs: number;
  readonly endMs: number;
  isFinal: boolean;
}

const suffixes = { included: "", paid: ".paid", debt: ".debt" } as const;

/** Returns the periods with usage or open passes, the oldest first. */
export function periodsOf(machine: CounterMachine, customer: string, limit: string = "monthly"): BilledPeriod[] {
  const periods = new Map<number, BilledPeriod>();
  for (const part of ["included", "paid", "debt"] as const) {
    const key = bytes(`api:${limit}${suffixes[part]}:{${customer}}`);
    const found = plain(machine.read({ type: "windows", database: 0, key, range: allWindows })) as Plain[];
    for (const items of namedResult("keyWindows", found).windows as string[][]) {
      const window = namedResult("listedWindow", items);
      const [startMs, endMs] = [Number(window.startMs), Number(window.endMs)];
      const period = periods.get(endMs) ?? { startMs, endMs, included: 0, paid: 0, debt: 0, isFinal: true };
      period[part] += Number(window.used);
      period.isFinal &&= window.state === "final";
      periods.set(endMs, period);
    }
  }
  return [...periods.values()].sort((left, right) => left.endMs - right.endMs);
}

/** Returns what lapsed leases were charged, in all periods together. */
export function unconfirmedOf(machine: CounterMachine, customer: string): number {
  const key = bytes(`api:monthly.unconfirmed:{${customer}}`);
  const found = plain(machine.read({ type: "windows", database: 0, key, range: allWindows })) as Plain[];
  const windows = namedResult("keyWindows", found).windows as string[][];
  return windows.reduce((sum, items) => sum + Number(namedResult("listedWindow", items).used), 0);
}

export function totalsOf(periods: readonly Totals[]): Totals {
  const sum = (part: keyof Totals): number => periods.reduce((all, each) => all + each[part], 0);
  return { included: sum("included"), paid: sum("paid"), debt: sum("debt") };
}
