/** The builds of Quipu that a group measures: this checkout, and the one that `--beside` names. */
import path from "node:path";
import type { Launch } from "./peers/quipu-cluster.ts";
import type { BenchOptions } from "./report.ts";

export interface Checkout {
  /** Follows the title of its tables or rows. Empty for this checkout. */
  readonly suffix: string;
  readonly launch: Launch;
}

/** This checkout is first. */
export function checkoutsOf({ beside }: BenchOptions): readonly Checkout[] {
  const own = { suffix: "", launch: {} };
  if (beside === undefined) return [own];
  const program = [path.resolve(beside, "node_modules/.bin/quipu")] as const;
  return [own, { suffix: ", the other checkout", launch: { program } }];
}
