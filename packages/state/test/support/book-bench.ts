/** Commands and reads of the books for directed tests, with names as text. */
import { namedResult } from "@quipu/core";
import type { Period } from "@quipu/tables/rules/period";
import type { RuleProperties } from "@quipu/tables/rules/rule";
import { allWindows, type WindowRange } from "../../src/access/window-history.ts";
import type { MachineOptions } from "../../src/machine/machine.ts";
import type { Operation } from "../../src/operations/operations.ts";
import { type Bench, bytes, type Plain } from "../bench.ts";
import { ShardBench } from "../transactions/shard-bench.ts";
import { windowRule } from "./hold-commands.ts";

/** Returns a bench at time 1,000. Keys under `u` have windows of a second and a limit of 100, and keep two windows. */
export function withUsage(more: RuleProperties = {}, options: MachineOptions = {}): ShardBench {
  const bench = new ShardBench(options);
  bench.run(windowRule("u", 1_000, { maximum: 100, keep: 2, ...more }));
  bench.run({ type: "settleWindows", database: null, version: 1 });
  return bench;
}

/** Returns each window of a key as `start-end used state`, and then the ids of the holds that the read names. */
export function windowsOf(bench: Bench, key: string, range: WindowRange = allWindows): readonly string[] {
  const found = bench.read({ type: "windows", database: 0, key: bytes(key), range }) as Plain[];
  return (namedResult("keyWindows", found).windows as string[][]).map((items) => {
    const { startMs, endMs, used, state, rest } = namedResult("listedWindow", items);
    return [`${startMs}-${endMs}`, used, state, ...rest].join(" ");
  });
}

export function setPeriod(customer: string, period: Period): Operation {
  return { type: "setPeriod", database: 0, key: bytes(customer), period };
}

export function newPeriod(customer: string, id: string): Operation {
  return { type: "newPeriod", database: 0, key: bytes(customer), id: bytes(id) };
}

export const erase = (customer: string): Operation => ({ type: "erase", database: 0, key: bytes(customer) });
