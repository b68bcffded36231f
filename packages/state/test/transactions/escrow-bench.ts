/** Steps that put holds in escrow. All keys have one hash tag, as those of one entry of a hold over shards do. */
import type { Int64 } from "@quipu/core";
import type { Hold, Settle } from "../../src/holds/commands.ts";
import type { Operation } from "../../src/operations/operations.ts";
import type { PrepareCommand } from "../../src/record/step-commands.ts";
import { bytes } from "../bench.ts";
import { hold, release, settle } from "../support/hold-commands.ts";
import { prepare, workOf } from "./shard-bench.ts";

export type Totals = Readonly<Record<string, Int64>>;

/** `a` and `b` have no rule, `c` is for credit, and `w` for windows. */
export const counters: readonly string[] = ["a", "b", "c", "w"];

export const tagged = (name: string): string => `${name}{t}`;

const amountsOf = (totals: Totals): Hold["amounts"] =>
  Object.entries(totals).map(([key, delta]) => ({ key: bytes(tagged(key)), delta }));

export function opening(id: string, totals: Totals, more: Partial<Hold> = {}): Operation {
  return hold(tagged(id), 60_000, {}, { amounts: amountsOf(totals), ...more });
}

export function settling(id: string, totals: Totals | null, step?: Settle["step"]): Operation {
  return { ...settle(tagged(id), counters.map(tagged)), amounts: totals && amountsOf(totals), step };
}

export function releasing(id: string): Operation {
  return { ...release(tagged(id)), counters: counters.map((key) => bytes(tagged(key))) };
}

export function inEscrow(number: number, ...operations: readonly Operation[]): PrepareCommand {
  return prepare(number, operations, { work: workOf(operations, { isInEscrow: true }) });
}
