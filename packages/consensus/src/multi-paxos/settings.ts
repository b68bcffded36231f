/** The settings of a Multi-Paxos core. */
import { invariant } from "@quipu/core";
import { checkSettings, type CoreSettings, defaultCoreSettings } from "../settings.ts";
import { prioritiesMax } from "./ballot.ts";

export interface MultiPaxosSettings extends CoreSettings {
  /** If two members could lead, the one with the higher priority wins: 0 .. 7. */
  readonly priority: number;
  /**
   * The number of voters that must promise a leader's ballot, or 0 for a majority. The sum of both quorums must exceed
   * the number of voters.
   */
  readonly phase1Quorum: number;
  /** The number of voters that must accept a value, or 0 for a majority. */
  readonly phase2Quorum: number;
  /**
   * The maximum number of slots after the chosen prefix; further proposals are refused as `overloaded`. A single one is
   * always accepted.
   */
  readonly windowSlotsMax: number;
  /** The maximum size of the entries after the chosen prefix; see `windowSlotsMax`. */
  readonly windowBytesMax: number;
  /**
   * The chosen prefix is saved to disk, with the next persist, after this many new slots: a restart then has less to
   * rediscover.
   */
  readonly chosenNotedSlots: number;
}

export const defaultMultiPaxosSettings: MultiPaxosSettings = {
  ...defaultCoreSettings,
  priority: 0,
  phase1Quorum: 0,
  phase2Quorum: 0,
  windowSlotsMax: 65_536, // Half a second of a fast group; a new leader proposes them all again.
  windowBytesMax: 32 * 1024 * 1024, // Limits what accumulates while there is no quorum.
  chosenNotedSlots: 1024, // This many are quickly proposed again after a restart, and saving costs nothing extra.
};

export function checkPaxosSettings(settings: MultiPaxosSettings): void {
  checkSettings("Multi-Paxos", settings, ["priority", "phase1Quorum", "phase2Quorum"]);
  invariant(settings.priority < prioritiesMax, `priority ${settings.priority}`);
}
