/**
 * Encodes ballots. A ballot is one number, made of a round, the priority of the proposer, and the ordinal of the
 * proposer among the voters. Two proposers never share a ballot, so an acceptor need not remember who proposed it.
 */
import { invariant } from "@quipu/core";
import { type MemberId, type Term, term } from "../quantities.ts";

/** As many ordinals as a group may have voters (`votersMax`). */
export const ordinalsMax = 32;
/** Priorities are 0 .. 7. */
export const prioritiesMax = 8;
const ballotsPerRound = ordinalsMax * prioritiesMax;

/** Lower than any real ballot. */
export const noBallot: Term = term(0);

/** Real ballots have rounds from 1; a member that has just started is in round 0, below all of them. */
export function roundOf(ballot: Term): number {
  return Math.floor(ballot / ballotsPerRound);
}

export function ballotOf(round: number, priority: number, ordinal: number): Term {
  const fits = priority >= 0 && priority < prioritiesMax && ordinal >= 0 && ordinal < ordinalsMax;
  invariant(fits, `invalid ballot: priority ${priority}, ordinal ${ordinal}`);
  return term(round * ballotsPerRound + priority * ordinalsMax + ordinal);
}

/** The proposer of a ballot: its ordinal refers to the ascending list of voters, which never changes in a group. */
export function proposerOf(ballot: Term, voters: readonly MemberId[]): MemberId | undefined {
  return voters[ballot % ordinalsMax];
}

/**
 * The most by which a received ballot may exceed the member's own: more elections than a member could ever miss. So one
 * damaged message cannot exhaust the ballots.
 */
export const ballotLeapMax: number = 2 ** 32 * ballotsPerRound;
