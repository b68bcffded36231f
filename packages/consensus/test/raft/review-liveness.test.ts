/** Liveness: cases in which a request could wait or be refused forever, although nothing prevents it. */
import { describe, expect, test } from "vitest";
import { type MemberId, memberId, type ReplyReason } from "@quipu/consensus";
import { append, heartbeatReply, Lone, type LoneOptions, rejected, sentOf } from "./lone.ts";

function changeMembers(one: Lone, voters: readonly number[], learners: readonly number[] = []): void {
  const ids = (members: readonly number[]): MemberId[] => members.map(memberId);
  one.step({ type: "changeMembers", request: one.request(), voters: ids(voters), learners: ids(learners) });
}

function refusals(one: Lone): ReplyReason[] {
  return one.effectsOf("reply").map(({ reason }) => reason);
}

describe("read barriers", () => {
  test("one that waits for others is answered when the leader becomes the only member", () => {
    const one = new Lone();
    one.lead();
    changeMembers(one, [1]);
    const joint = one.view.last;
    const request = one.request();
    one.step({ type: "readBarrier", request });
    one.accept(2, joint); // Sent before the barrier was asked for: echoes none.
    expect(one.view).toMatchObject({ role: "leader", committed: joint + 1, configuration: { voters: [1] } });
    const later = one.request();
    one.step({ type: "readBarrier", request: later });
    const ready = one.effectsOf("barrierReady").map((effect) => effect.request);
    expect(ready).toEqual([request, later]);
  });

  test("one without echoes is not answered while the old majority still decides", () => {
    const one = new Lone();
    one.lead();
    one.step({ type: "readBarrier", request: one.request() });
    changeMembers(one, [1]);
    expect(one.effectsOf("barrierReady")).toEqual([]);
  });
});

describe("the check of the quorum", () => {
  const electionTicks = 5;
  const options: LoneOptions = {
    voters: [1, 2, 3],
    learners: [4],
    settings: { electionTicks, heartbeatTicks: 1 },
  };

  /** All members answer every heartbeat in the same tick. */
  function tickAnswered(one: Lone, members: readonly number[]): void {
    one.tick();
    for (const member of members) one.receive(member, heartbeatReply(one.view.term));
  }

  test("a membership change in the same tick still sees which members answer regularly", () => {
    for (let phase = 0; phase < electionTicks; phase++) {
      const one = new Lone(options);
      one.lead();
      for (let tick = 0; tick < phase; tick++) tickAnswered(one, [2, 3, 4]);
      one.tick();
      one.effects();
      changeMembers(one, [1, 2, 3, 4]);
      expect(refusals(one)).toEqual([]);
    }
  });

  /** Returns the members that are reported as active between a tick and the answers to it. */
  function activeAtTick(one: Lone): readonly number[] {
    one.tick();
    return one.view.progress.filter(({ active }) => active).map(({ member }) => member);
  }

  test("shows members that have been silent for two intervals", () => {
    const one = new Lone(options);
    one.lead();
    for (let tick = 0; tick < 3 * electionTicks; tick++) tickAnswered(one, [2, 3]);
    expect(activeAtTick(one)).toEqual([2, 3]);
    changeMembers(one, [1, 2, 3, 4]);
    expect(refusals(one)).toEqual(["refused"]);
  });

  test("never shows a member as silent that answers regularly", () => {
    const one = new Lone(options);
    one.lead();
    for (let tick = 0; tick < 3 * electionTicks; tick++) {
      expect(activeAtTick(one)).toEqual([2, 3, 4]);
      for (const member of [2, 3, 4]) one.receive(member, heartbeatReply(one.view.term));
    }
  });
});

describe("a follower whose log is full", () => {
  test("accepts no more entries until it is trimmed, and then continues", () => {
    const settings = { retainedBytesMax: 100 };
    const one = new Lone({ settings });
    const taken: number[] = [];
    for (let last = 0; last < 50; last++) {
      one.receive(2, append({ term: 1, previous: [last, last === 0 ? 0 : 1], terms: [1], commit: last }));
      taken.push(one.view.last);
    }
    const full = one.view.last;
    expect(full).toBeGreaterThan(2);
    expect(full).toBeLessThan(10);
    const again = append({ term: 1, previous: [full, 1], terms: [1], commit: full });
    one.receive(2, again);
    expect(one.view.last).toBe(full);
    // It is still a normal follower, and reports its position.
    expect(one.ask(2, append({ term: 1, previous: [full, 1], terms: [], commit: full }))).toMatchObject({
      type: "appendAccepted",
      match: full,
    });
    one.step({ type: "trim", upTo: one.view.delivered });
    expect(one.ask(2, again)).toMatchObject({ type: "appendAccepted", match: full + 1 });
  });
});

describe("a member that has its snapshot", () => {
  /** Its answer to SnapshotNeeded reports the end of its log. */
  const before = rejected(3, 5, [3, 1]);
  const behind = rejected(3, 5, [5, 2]);

  test("is let go on although the first try is lost, and an answer from before the snapshot comes late", () => {
    const one = new Lone({ start: { index: 5, term: 2 }, log: [2] });
    one.win();
    one.receive(2, rejected(3, 6, [3, 1]));
    const tried = sentOf(one.receive(2, behind), "appendEntries", 2);
    expect(tried).toMatchObject([{ previousIndex: 5, previousTerm: 2 }]);
    one.receive(2, before);
    expect(one.view.progress.find(({ member }) => member === 2)).toMatchObject({ state: "snapshot" });
    // The same end is ignored until the next heartbeat; otherwise failed attempts would follow each other without a
    // pause.
    expect(one.receive(2, behind)).toEqual([]);
    expect(sentOf(one.tick(), "snapshotNeeded", 2)).toHaveLength(1);
    expect(sentOf(one.receive(2, behind), "appendEntries", 2)).toEqual(tried);
    expect(sentOf(one.accept(2, 5), "appendEntries", 2)).toMatchObject([{ entries: [{ index: 6 }, { index: 7 }] }]);
  });

  test("is let go on beside reads: the echo of a barrier does not use up the try that a heartbeat allows", () => {
    const one = new Lone({ start: { index: 5, term: 2 }, log: [2] });
    one.win();
    one.receive(2, rejected(3, 6, [3, 1]));
    one.receive(2, behind);
    one.receive(2, before);
    one.tick();
    one.receive(2, heartbeatReply(3));
    expect(sentOf(one.receive(2, behind), "appendEntries", 2)).toMatchObject([{ previousIndex: 5 }]);
  });
});
