/** Changes of members of a group whose replicas move to other nodes. */
import {
  type Configuration,
  type CoreView,
  bootstrapConfiguration,
  type LogIndex,
  type MemberId,
  memberOf,
  type Term,
} from "@quipu/consensus";
import fc from "fast-check";
import { expect, test } from "vitest";
import { nextMembers } from "../src/engines/group/next-members.ts";

const members = Array.from({ length: 9 }, (_, i) => memberOf(i + 1, 0));
const lagMax = 10;

/** Returns the leader's view, in which all members except those in `behind` have the whole log. */
function viewOf(leader: MemberId, configuration: Configuration, behind: readonly MemberId[]): CoreView {
  const index = (value: number): LogIndex => value as LogIndex;
  const { voters, learners } = configuration;
  return {
    member: leader,
    role: "leader",
    term: 2 as Term,
    vote: leader,
    leader,
    start: { index: index(0), term: 0 as Term, configuration },
    last: index(100),
    lastTerm: 2 as Term,
    committed: index(100),
    delivered: index(100),
    persisted: index(100),
    sealedAt: undefined,
    configuration,
    configurationIndex: index(50),
    progress: [...voters, ...learners]
      .filter((member) => member !== leader)
      .map((member) => {
        const match = behind.includes(member) ? 5 : 100;
        return { member, state: "replicate", match: index(match), next: index(match + 1), active: true };
      }),
    retainedBytes: 0,
    droppedMessages: 0,
  };
}

const someMembers = (min: number): fc.Arbitrary<readonly MemberId[]> =>
  fc.uniqueArray(fc.constantFrom(...members), { minLength: min, maxLength: 7 });

test("every move ends with the wanted voters, with as many that have all data at each step as before", () => {
  fc.assert(
    fc.property(someMembers(1), someMembers(1), fc.nat(), (before, wanted, seed) => {
      const without = (from: readonly MemberId[], of: readonly MemberId[]): MemberId[] =>
        from.filter((member) => !of.includes(member));
      let configuration = bootstrapConfiguration(before, without(wanted, before));
      let leader = before[seed % before.length] as MemberId;
      const placement = {
        voters: wanted.length,
        stays: (member: MemberId) => wanted.includes(member),
        mayGo: (member: MemberId) => !wanted.includes(member),
        isMoving: true,
        hasState: () => true,
      };
      const least = Math.min(before.length, wanted.length);
      for (let steps = 0; ; steps++) {
        expect(steps).toBeLessThan(40);
        const step = nextMembers(viewOf(leader, configuration, []), placement, lagMax);
        if (step === undefined) break;
        if (step.type === "transfer") {
          expect(configuration.voters).toContain(step.to);
          expect(wanted).toContain(step.to);
          leader = step.to;
          continue;
        }
        // A leader is never removed while it leads.
        expect(step.voters).toContain(leader);
        expect(step.voters.length).toBeGreaterThanOrEqual(least);
        configuration = bootstrapConfiguration(step.voters, step.learners);
      }
      expect([...configuration.voters]).toEqual(wanted.toSorted((left, right) => left - right));
      expect(configuration.learners).toEqual([]);
    }),
    { seed: 1, numRuns: 300 },
  );
});

test("a voter that is down never gets a vote that the others need", () => {
  const [first, second, third, fourth] = members as [MemberId, MemberId, MemberId, MemberId];
  const configuration = bootstrapConfiguration([first, second, third]);
  const placement = { voters: 1, isMoving: true, stays: (member: MemberId) => member === first, hasState: () => true };
  const next = (mayGo: readonly MemberId[], behind: readonly MemberId[]): unknown =>
    nextMembers(viewOf(first, configuration, behind), { ...placement, mayGo: (each) => mayGo.includes(each) }, lagMax);
  // The second voter is down but not yet known to be gone. Without the third, every majority would need it.
  expect(next([third], [second])).toBeUndefined();
  expect(next([second, third], [second])).toEqual({ type: "change", voters: [first, third], learners: [] });
  expect(next([third], [fourth])).toEqual({ type: "change", voters: [first, second], learners: [] });
});

test("nobody goes before another one has all data in its place", () => {
  const [first, second, third, fourth] = members as [MemberId, MemberId, MemberId, MemberId];
  const configuration = bootstrapConfiguration([first, second, third], [fourth]);
  const placement = {
    voters: 3,
    stays: (member: MemberId) => member !== third,
    mayGo: (member: MemberId) => member === third,
    isMoving: true,
    hasState: () => true,
  };
  const next = (behind: readonly MemberId[], hasState = true): unknown =>
    nextMembers(viewOf(first, configuration, behind), { ...placement, hasState: () => hasState }, lagMax);
  expect(next([fourth])).toBeUndefined();
  expect(next([], false)).toBeUndefined();
  expect(next([])).toEqual({ type: "change", voters: [first, second, fourth], learners: [] });
});
