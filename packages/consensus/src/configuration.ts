/**
 * Steps from one configuration to the next (Raft §6): a change of voters goes through a joint configuration, so that a
 * quorum before a step and a quorum after it always share a member.
 */
import { invariant } from "@quipu/core";
import type { Configuration, MemberId } from "./quantities.ts";

/**
 * The maximum number of voters, outgoing voters and learners of one group together. It is large because every node of a
 * cluster follows the metadata group. Each member costs the leader a message per append.
 */
export const membersMax = 128;

/** Maximum number of voters, and of outgoing voters. More than seven gain nothing. */
export const votersMax = 32;

/** The configuration of a member that has not joined a cluster: it has no quorum and never votes. */
export const emptyConfiguration: Configuration = freeze({ voters: [], outgoing: [], learners: [], learnersNext: [] });

/** The configuration of a new group, with at least one voter. Voters and learners must not overlap. */
export function bootstrapConfiguration(voters: readonly MemberId[], learners: readonly MemberId[] = []): Configuration {
  const configuration = enterChange(emptyConfiguration, voters, learners);
  invariant(
    configuration !== undefined,
    `invalid bootstrap configuration: voters ${voters.join()}; learners ${learners.join()}`,
  );
  return leaveJoint(configuration);
}

export function isJoint(configuration: Configuration): boolean {
  return configuration.outgoing.length > 0;
}

/** True if the member votes, even if only while the joint configuration lasts. */
export function isVoter(configuration: Configuration, member: MemberId): boolean {
  return configuration.voters.includes(member) || configuration.outgoing.includes(member);
}

export function isLearner(configuration: Configuration, member: MemberId): boolean {
  return configuration.learners.includes(member);
}

/** All members that receive the log. */
export function membersOf(configuration: Configuration): readonly MemberId[] {
  const { voters, outgoing, learners } = configuration;
  if (outgoing.length === 0 && learners.length === 0) return voters;
  return ascending([...new Set([...voters, ...outgoing, ...learners])]);
}

/**
 * The first step to these voters and learners: a joint configuration if the voters differ, else the target itself.
 * Undefined if there is no such step: no voters, a member listed twice, another change in progress, nothing to change,
 * more than {@link votersMax} voters, or more than {@link membersMax} members.
 */
export function enterChange(
  configuration: Configuration,
  voters: readonly MemberId[],
  learners: readonly MemberId[],
): Configuration | undefined {
  const namedTwice = new Set([...voters, ...learners]).size < voters.length + learners.length;
  if (voters.length === 0 || voters.length > votersMax || namedTwice || isJoint(configuration)) {
    return undefined;
  }
  const outgoing = sameMembers(configuration.voters, ascending(voters)) ? [] : configuration.voters;
  const next = freeze({
    voters: ascending(voters),
    outgoing,
    // An outgoing voter becomes a learner only when the joint configuration ends.
    learners: ascending(learners.filter((member) => !outgoing.includes(member))),
    learnersNext: ascending(learners.filter((member) => outgoing.includes(member))),
  });
  return sameConfiguration(configuration, next) || membersOf(next).length > membersMax ? undefined : next;
}

/**
 * The second step of a change: drops the outgoing majority. A configuration that is not joint is returned unchanged.
 */
export function leaveJoint(configuration: Configuration): Configuration {
  if (!isJoint(configuration)) {
    return configuration;
  }
  const learners = ascending([...configuration.learners, ...configuration.learnersNext]);
  return freeze({ voters: configuration.voters, outgoing: [], learners, learnersNext: [] });
}

export function sameConfiguration(a: Configuration, b: Configuration): boolean {
  return (
    sameMembers(a.voters, b.voters) &&
    sameMembers(a.outgoing, b.outgoing) &&
    sameMembers(a.learners, b.learners) &&
    sameMembers(a.learnersNext, b.learnersNext)
  );
}

function sameMembers(a: readonly MemberId[], b: readonly MemberId[]): boolean {
  return a.length === b.length && a.every((member, index) => member === b[index]);
}

function ascending(members: readonly MemberId[]): readonly MemberId[] {
  return [...members].sort((a, b) => a - b);
}

/** Freeze configurations, because the log, messages and views share them. */
function freeze(configuration: Configuration): Configuration {
  const { voters, outgoing, learners, learnersNext } = configuration;
  [voters, outgoing, learners, learnersNext].forEach(Object.freeze);
  return Object.freeze(configuration);
}
