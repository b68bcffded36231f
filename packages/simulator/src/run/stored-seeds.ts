/**
 * The format of stored seeds: one line, `seed name {settings}`, for each run that found a bug or covers a named case.
 * The settings are complete and in JSON, so that the run stays the same when the way of drawing them changes.
 */
import { invariant } from "@quipu/core";
import type { ClusterSwarm } from "../cluster/swarm.ts";

export interface StoredSeed {
  readonly seed: number;
  readonly name: string;
  readonly swarm: Partial<ClusterSwarm>;
}

/** Formats a stored seed as one line, with its line break. */
export function storedSeedLine({ seed, name, swarm }: StoredSeed): string {
  return `${seed} ${name} ${JSON.stringify(swarm)}\n`;
}

/** Parses stored seeds. Skips lines that are empty or begin with #. */
export function parseStoredSeeds(text: string): readonly StoredSeed[] {
  return text
    .split("\n")
    .map((line) => line.trim())
    .filter((line) => line !== "" && !line.startsWith("#"))
    .map((line) => {
      const [, digits = "", name = "", settings = ""] = /^(\d+)\s+([^{]+?)\s*(\{.*\})$/.exec(line) ?? [];
      const seed = Number(digits);
      invariant(Number.isSafeInteger(seed) && name !== "", `not a stored seed: ${line}`);
      return { seed, name, swarm: JSON.parse(settings) as Partial<ClusterSwarm> };
    });
}
