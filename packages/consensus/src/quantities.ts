/** Branded quantities of consensus, and the members of a group. */
import { type Brand, invariant, nodeNumberMax } from "@quipu/core";

/**
 * Identifies a participant, unique in its cluster forever: after a disk is lost, its node returns under another id. 1
 * .. 2^32 - 1.
 */
export type MemberId = Brand<number, "MemberId">;

/** A term of leadership (Raft §5.1), from 1; 0 = before the first. */
export type Term = Brand<number, "Term">;

/** Position in a group's log, from 1, without gaps; 0 = before the first. */
export type LogIndex = Brand<number, "LogIndex">;

export function memberId(value: number): MemberId {
  invariant(Number.isInteger(value) && value >= 1 && value <= 0xffff_ffff, `not a member id: ${value}`);
  return value as MemberId;
}

export function term(value: number): Term {
  invariant(Number.isSafeInteger(value) && value >= 0, `not a term: ${value}`);
  return value as Term;
}

export function logIndex(value: number): LogIndex {
  invariant(Number.isSafeInteger(value) && value >= 0, `not a log index: ${value}`);
  return value as LogIndex;
}

/** A node keeps its number when it loses its disk; each new disk gets a new generation, starting at 0. */
export const generationMax: number = 2 ** 32 / (nodeNumberMax + 1) - 1;

export function memberOf(node: number, generation: number): MemberId {
  invariant(Number.isInteger(node) && node >= 1 && node <= nodeNumberMax, `not a node number: ${node}`);
  invariant(
    Number.isInteger(generation) && generation >= 0 && generation <= generationMax,
    `not a generation: ${generation}`,
  );
  return memberId(generation * (nodeNumberMax + 1) + node);
}

/** The node that a member runs on. */
export function nodeOf(member: MemberId): number {
  return member % (nodeNumberMax + 1);
}

/**
 * The voters and learners of a group. All lists are ascending and without duplicates. While `outgoing` is not empty the
 * configuration is joint (Raft §6): every decision needs a majority of `voters` and a majority of `outgoing`.
 */
export interface Configuration {
  readonly voters: readonly MemberId[];
  /** Voters of the old configuration while joint; else empty. */
  readonly outgoing: readonly MemberId[];
  /** Receive the log but have no vote; disjoint from voters and outgoing. */
  readonly learners: readonly MemberId[];
  /** Members of `outgoing` that become learners when the joint configuration ends. */
  readonly learnersNext: readonly MemberId[];
}
