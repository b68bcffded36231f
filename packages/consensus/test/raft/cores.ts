/** Creates cores for tests, with small limits and randomness that the test controls. */
import type { MemberId, RestoredState } from "@quipu/consensus";
import { invariant, type Random } from "@quipu/core";
import type { RaftFailpoint } from "../../src/raft/failpoint.ts";
import { Raft } from "../../src/raft/raft.ts";
import { defaultRaftSettings, type RaftSettings } from "../../src/raft/settings.ts";

export type Settings = RaftSettings;
export type SettingName = keyof RaftSettings;

/**
 * A source of randomness that returns the same number until the test changes it. An election timeout is 10 ticks plus
 * that number.
 */
export interface StubRandom extends Random {
  value: number;
}

export function stubRandom(value: number): StubRandom {
  return {
    value,
    uint32() {
      return this.value;
    },
    below(limit: number) {
      return Math.min(this.value, limit - 1);
    },
    chance() {
      return false;
    },
  };
}

/** Returns the default settings, overridden by those that a scenario names. */
export function settingsOf(given: Partial<Record<SettingName, string>>): RaftSettings {
  const known = Object.keys(given).every((name) => name in defaultRaftSettings);
  invariant(known, `no such setting among ${Object.keys(given).join()}`);
  const numbers = Object.entries(given).map(([name, value]) => [name, Number(value)]);
  return { ...defaultRaftSettings, ...(Object.fromEntries(numbers) as Partial<RaftSettings>) };
}

export function newRaft(given: {
  readonly member: MemberId;
  readonly random: Random;
  readonly settings: RaftSettings;
  readonly restored: RestoredState;
  readonly failpoint?: RaftFailpoint;
}): Raft {
  return new Raft(given);
}
