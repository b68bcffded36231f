/**
 * Stored seeds: one line each, `seed name {settings}`, of runs that found a bug or cover something by name. The
 * settings are JSON and complete, so that the run stays the same when seeds begin to draw something else.
 */
import { invariant } from "@quipu/core";
import type { ClusterSwarm } from "../cluster/swarm.ts";

export interface StoredSeed {
  readonly seed: number;
  readonly name: string;
  readonly swarm: Partial<ClusterSwarm>;
}

export function storedSeedLine({ seed, name, swarm }: StoredSeed): string {
  return `${seed} ${name} ${JSON.stringify(swarm)}\n`;
}

/** Lines that are empty or begin with # are comments. */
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
