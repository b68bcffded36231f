/** Searches for a seed with which the simulator catches a deliberate bug, by the check that is named for it. */
import type { ClusterFailpointCase } from "../cluster/failpoints.ts";
import type { CheckName } from "../failure.ts";
import { ClusterSimulation } from "./simulation.ts";

export interface FailpointResult {
  /** The seed that caught the failpoint; undefined if none did. */
  readonly seed: number | undefined;
  /** The message of the check, or a description of what happened instead. */
  readonly message: string;
}

/** The checks that broken settings would fail too. For these, a control run without the bug must always pass. */
const unspecificChecks: ReadonlySet<CheckName> = new Set(["not-live", "fatal-without-fault", "start-refused", "threw"]);

/**
 * Tries `storedSeed` and then the following seeds, `seedsMax` in all. A new seed counts only if the same run passes
 * without the bug; if it does not, the search ends without a seed.
 */
export async function catchFailpoint(
  { failpoints, swarm, check }: ClusterFailpointCase,
  storedSeed: number,
  seedsMax: number,
): Promise<FailpointResult> {
  const others = new Map<string, number>();
  // The replay of the log has no bug, so it would see every bug of the state machine before the named check can.
  const isBlind = check !== "state-hash";
  for (let seed = storedSeed; seed < storedSeed + seedsMax; seed++) {
    const { failure } = await new ClusterSimulation({ seed, failpoints, swarm, isBlind }).run();
    if (failure?.check !== check) {
      const other = failure?.check ?? "no check";
      others.set(other, (others.get(other) ?? 0) + 1);
      continue;
    }
    const needsControl = seed !== storedSeed || unspecificChecks.has(check);
    const control = needsControl ? (await new ClusterSimulation({ seed, swarm }).run()).failure : undefined;
    if (control === undefined) return { seed, message: failure.message };
    const replay = `npm run sim -- --seed ${seed} --set '${JSON.stringify(swarm)}'`;
    return { seed: undefined, message: `the run fails without the bug too: ${control.message}; replay: ${replay}` };
  }
  const seen = [...others].map(([other, runs]) => `${other} in ${runs}`).join(", ");
  return { seed: undefined, message: `${check} failed in none of ${seedsMax} runs; ${seen}` };
}
