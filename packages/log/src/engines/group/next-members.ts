/**
 * Chooses the next membership change that moves a group towards its placement. A learner that has all data replaces a
 * leaving voter in one joint change. So the number of voters with all data never drops, and the number of voters is
 * never even for long. A leaving leader transfers its leadership as soon as a remaining voter can lead.
 */
import { type Configuration, type CoreView, isJoint, type MemberId } from "@quipu/consensus";

/** The wanted members of a group. */
export interface GroupPlacement {
  /** The wanted number of voters. */
  readonly voters: number;
  /** True while a move waits for the members that stay. */
  readonly isMoving: boolean;
  readonly stays: (member: MemberId) => boolean;
  /**
   * True if no client depends on this replica any more, so it can be removed as soon as enough others have the data.
   */
  readonly mayGo: (member: MemberId) => boolean;
  /** True if the member has the state up to the beginning of this group's log. The log itself does not show that. */
  readonly hasState: (member: MemberId) => boolean;
}

export type MembersStep =
  | { readonly type: "change"; readonly voters: readonly MemberId[]; readonly learners: readonly MemberId[] }
  | { readonly type: "transfer"; readonly to: MemberId };

/**
 * Returns the next step towards `placement`, or undefined if there is nothing to do at present. `view` is the leader's.
 */
export function nextMembers(view: CoreView, placement: GroupPlacement, lagMax: number): MembersStep | undefined {
  const { configuration, configurationIndex, committed, member: self } = view;
  if (isJoint(configuration) || configurationIndex > committed) return undefined;
  const { voters, learners } = configuration;
  const { stays, mayGo, hasState } = placement;
  const following = membersThatKeepUp(view, lagMax);
  const keepsUp = (member: MemberId): boolean => member === self || following.includes(member);
  const hasAll = (member: MemberId): boolean => keepsUp(member) && hasState(member);
  // The new voters need a live majority, and a voter that is down may be essential to it.
  const canDecide = (next: readonly MemberId[]): boolean => next.filter(keepsUp).length * 2 > next.length;
  const change = (to: readonly MemberId[], without: (member: MemberId) => boolean): MembersStep => {
    return {
      type: "change",
      voters: to,
      learners: learners.filter((member) => !to.includes(member) && !without(member)),
    };
  };
  const none = (): boolean => false;
  const able = voters.filter((member) => stays(member) && hasAll(member));
  const ready = learners.find((member) => stays(member) && hasAll(member));
  const [successor] = able.filter((member) => member !== self);
  if (mayGo(self) && successor !== undefined) return { type: "transfer", to: successor };
  const going = voters.filter((member) => member !== self && mayGo(member));
  const without = (out: MemberId): readonly MemberId[] => voters.filter((member) => member !== out);
  if (ready !== undefined) {
    const out = going.find((member) => canDecide([...without(member), ready]));
    if (out !== undefined) return change([...without(out), ready], none);
  }
  // If a leaving leader has no voter to transfer its leadership to, the group briefly gets one extra voter.
  const hasRoom = voters.length < placement.voters || (mayGo(self) && successor === undefined);
  if (ready !== undefined && hasRoom) return change([...voters, ready], none);
  const out = going.find((member) => canDecide(without(member)));
  if (out !== undefined && able.length >= placement.voters) return change(without(out), none);
  const loose = learners.find(mayGo);
  return loose === undefined ? undefined : change(voters, (member) => member === loose);
}

/**
 * Computes the number of learners that become voters in the next step, so that a group grows from one voter to three,
 * five and so on. An even number survives no more failures than the odd one below it, and each write has to reach one
 * more disk. So the second node of a cluster stays a learner until there is a third. No voter becomes a learner unless
 * another node takes its place: data that is on two disks stays on two.
 */
export function learnersToPromote(voters: number, learners: number, votersMax: number): number {
  const count = voters % 2 === 0 ? 1 : 2;
  return count <= learners && voters + count <= votersMax ? count : 0;
}

/**
 * Returns a voter and one of the `learners` that spreads the votes more evenly over zones if it takes that voter's place.
 * Undefined if there is none. The leader keeps its vote, and members without a zone stay as they are.
 */
export function swapForZones(
  { voters, learners }: Pick<Configuration, "voters" | "learners">,
  leader: MemberId,
  zoneOf: (member: MemberId) => string | undefined,
): readonly [leaving: MemberId, successor: MemberId] | undefined {
  const zones = voters.map(zoneOf);
  const byVotes = (members: readonly MemberId[]): readonly { member: MemberId; votes: number }[] =>
    members
      .flatMap((member) => {
        const zone = zoneOf(member);
        return zone === undefined ? [] : [{ member, votes: zones.filter((each) => each === zone).length }];
      })
      .sort((left, right) => left.votes - right.votes);
  const crowded = byVotes(voters.filter((voter) => voter !== leader)).at(-1);
  if (crowded === undefined) return undefined;
  const [sparse] = byVotes(learners);
  return sparse !== undefined && crowded.votes - sparse.votes >= 2 ? [crowded.member, sparse.member] : undefined;
}

/**
 * Returns the first `count` of the `able` voters that are in different zones. Undefined if there are too few, or if no
 * zone has two of the `voters`.
 */
export function oneForEachZone(
  able: readonly MemberId[],
  voters: readonly MemberId[],
  count: number,
  zoneOf: (member: MemberId) => string | undefined,
): readonly MemberId[] | undefined {
  if (new Set(voters.map(zoneOf)).size === voters.length) return undefined;
  const zones = able.map(zoneOf);
  const firsts = able.filter((_, at) => zones[at] !== undefined && zones.indexOf(zones[at]) === at);
  return firsts.length < count ? undefined : firsts.slice(0, count);
}

/** The other members that the leader hears from, and that lack at most `lagMax` committed entries. */
export function membersThatKeepUp({ progress, committed }: CoreView, lagMax: number): readonly MemberId[] {
  return progress
    .filter(({ state, active, match }) => state === "replicate" && active && committed - match <= lagMax)
    .map(({ member }) => member);
}
