/** The steps that the workloads "passes" and "leases" have in common. */
import { type PlansFile, QuipuError } from "@quipu/core";
import { changeRules } from "@quipu/shard";
import { type OutcomeValue, type ReadOperation, version2Level, withPlans } from "@quipu/state";
import type { LoadOptions } from "../cluster/load.ts";
import { check } from "../failure.ts";
import type { WorkloadOptions } from "./workload.ts";

const pauseUsMax = 250_000;

const shardsOf = ({ histories }: LoadOptions): LoadOptions["histories"] =>
  histories.filter(({ lastLsn, isMerged }) => lastLsn > 0 && !isMerged);

/** Returns the log time of each shard. */
export const logTimesOf = (load: LoadOptions): readonly number[] => shardsOf(load).map(({ logTimeMs }) => logTimeMs);

/** Waits for the feature level of plans. Resolves to false if the clients stop before that. */
export async function canHavePlans({ asker, isOver }: WorkloadOptions, load: LoadOptions): Promise<boolean> {
  while (!shardsOf(load).some(({ featureLevel }) => featureLevel >= version2Level)) {
    if (isOver()) return false;
    await asker.pause(pauseUsMax);
  }
  return true;
}

export async function applyPlans({ asker }: WorkloadOptions, files: readonly PlansFile[]): Promise<void> {
  const change: Parameters<typeof changeRules>[1]["change"] = (rules) =>
    files.reduce((others, file) => withPlans(others, 0, file), rules);
  for (;;) {
    const error = await asker.administer((port) => changeRules(port, { database: 0, change, force: true }));
    if (error === undefined) return;
    check(error.code !== "INVALID_ARGUMENT", "reply-differs", () => `the plans were refused: ${error.message}`);
  }
}

export async function readUntilAnswered({ asker }: WorkloadOptions, read: ReadOperation): Promise<OutcomeValue> {
  for (; ; await asker.pause(pauseUsMax)) {
    const answer = await asker.read(read);
    if (!(answer instanceof QuipuError)) return answer;
  }
}
