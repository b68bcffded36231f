/** Commit notices wait for the end of the turn's work. Tests which are sent, when, and which are dropped. */
import {
  type Entry,
  type Envelope,
  logIndex,
  memberOf,
  type PaxosMessage,
  type RaftMessage,
  type Term,
} from "@quipu/consensus";
import { Turn } from "@quipu/core";
import { beforeEach, describe, expect, test } from "vitest";
import { CommitNotices, RepeatedAnswers } from "../src/engines/group/commit-notices.ts";
import { multiPaxosAdapter, raftAdapter } from "../src/engines/group/core-adapter.ts";

const two = memberOf(2, 0);
const three = memberOf(3, 0);

let sent: string[];
let nowMs: number;
let endTurn: () => void;
let notices: CommitNotices<RaftMessage>;

const newClock = () => {
  endTurn = () => undefined;
  const turn = new Turn((run) => (endTurn = run));
  return { monotonicMs: () => nowMs, endOfTurn: turn.request.bind(turn) };
};

beforeEach(() => {
  sent = [];
  nowMs = 0;
  const clock = newClock();
  notices = new CommitNotices(raftAdapter, clock, ({ to, message }) => {
    sent.push(`${to}:${describeMessage(message)}`);
  });
});

function describeMessage(message: RaftMessage): string {
  return message.type === "appendEntries" ? `${message.entries.length}@${message.commit}` : message.type;
}

function append(to: typeof two, commit: number, count = 0): Envelope<RaftMessage> {
  const term = 1 as Term;
  const entries: Entry[] = Array.from({ length: count }, (_, at) => ({ index: logIndex(10 + at), term, kind: "noop" }));
  const previousIndex = logIndex(9);
  return {
    to,
    message: {
      type: "appendEntries",
      term,
      previousIndex,
      previousTerm: term,
      entries,
      commit: logIndex(commit),
      barrier: 0,
    },
  };
}

test("of Multi-Paxos: Chosen waits, and is left out where an Accept says the same", () => {
  const taken: string[] = [];
  const words = new CommitNotices<PaxosMessage>(multiPaxosAdapter, newClock(), ({ message }) => {
    taken.push(message.type);
  });
  const rest = { ballot: 5 as Term, freeFrom: logIndex(1) };
  const noop: Entry = { index: logIndex(9), term: 5 as Term, kind: "noop" };
  const chosen = (upTo: number): PaxosMessage => ({ type: "chosen", ...rest, chosen: logIndex(upTo) });
  words.awaits(two, logIndex(8));
  words.send({ to: two, message: chosen(7) });
  expect(taken).toEqual([]);
  words.send({ to: two, message: { type: "accept", ...rest, entries: [noop], chosen: logIndex(7), barrier: 0 } });
  endTurn();
  expect(taken).toEqual(["accept"]);
  words.send({ to: two, message: chosen(8) });
  words.send({ to: three, message: { type: "takeOver", ballot: 5 as Term } });
  expect(taken).toEqual(["accept", "takeOver"]);
  endTurn();
  expect(taken).toEqual(["accept", "takeOver", "chosen"]);
});

/** Makes the group busy, with commits up to 4. */
function getBusy(): void {
  for (let commit = 1; commit <= 4; commit++) notices.send(append(three, commit, 1));
  notices.tick();
  sent = [];
}

function tickAfter(ms: number): void {
  nowMs += ms;
  notices.tick();
  endTurn();
}

describe("a word of the commit position", () => {
  test("is left out where entries that say the same follow within the turn", () => {
    notices.awaits(two, logIndex(5));
    notices.send(append(two, 5));
    notices.send(append(two, 5, 1));
    endTurn();
    tickAfter(50);
    expect(sent).toEqual(["2:1@5"]);
  });

  test("goes to all members at the end of the turn", () => {
    notices.send(append(two, 5));
    notices.send(append(three, 5));
    expect(sent).toEqual([]);
    endTurn();
    expect(sent).toEqual(["2:0@5", "3:0@5"]);
  });

  test("of a busy group goes to a member that waits for it, and to others when no records have followed", () => {
    getBusy();
    notices.awaits(two, logIndex(5));
    notices.send(append(two, 5));
    notices.send(append(three, 5));
    endTurn();
    expect(sent).toEqual(["2:0@5"]);
    expect(notices.isIdle).toBe(false);
    tickAfter(50);
    expect(sent).toEqual(["2:0@5", "3:0@5"]);
    expect(notices.isIdle).toBe(true);
  });

  test("that is held back goes as soon as its member waits for it", () => {
    getBusy();
    notices.send(append(three, 5));
    endTurn();
    notices.awaits(three, logIndex(5));
    endTurn();
    expect(sent).toEqual(["3:0@5"]);
  });

  test("stays behind at a tick in the midst of records, but not at the next", () => {
    getBusy();
    for (let commit = 5; commit <= 8; commit++) notices.send(append(three, commit));
    tickAfter(5);
    expect(sent).toEqual([]);
    tickAfter(5);
    expect(sent).toEqual(["3:0@8"]);
  });

  test("entries for one member do not take another's place", () => {
    notices.send(append(three, 5));
    notices.send(append(two, 5, 1));
    endTurn();
    expect(sent).toEqual(["2:1@5", "3:0@5"]);
  });
});

test("an empty message without news asks something and leaves at once", () => {
  notices.send(append(two, 5, 1));
  notices.send(append(two, 5));
  expect(sent).toEqual(["2:1@5", "2:0@5"]);
});

test("other messages are not held back", () => {
  notices.send({ to: two, message: { type: "timeoutNow", term: 1 as Term } });
  expect(sent).toEqual(["2:timeoutNow"]);
});

test("nothing leaves once it is closed", () => {
  notices.send(append(three, 5));
  notices.close();
  endTurn();
  expect(sent).toEqual([]);
});

describe("an acknowledgement that says what was said already", () => {
  const accepted = (to: typeof two, match: number, barrier = 0, term = 1): Envelope<RaftMessage> => ({
    to,
    message: { type: "appendAccepted", term: term as Term, match: logIndex(match), barrier },
  });

  test("waits until it is taken", () => {
    const answers = new RepeatedAnswers(raftAdapter);
    expect(answers.holds(accepted(two, 5))).toBe(false);
    expect(answers.take()).toBeUndefined();
    const again = accepted(two, 5);
    expect(answers.holds(again)).toBe(true);
    expect(answers.take()).toBe(again);
    expect(answers.take()).toBeUndefined();
  });

  test("is left out where one that says more leaves before", () => {
    const answers = new RepeatedAnswers(raftAdapter);
    answers.holds(accepted(two, 5));
    // The answer to a message whose entries are still being written.
    expect(answers.holds(accepted(two, 4))).toBe(true);
    expect(answers.holds(accepted(two, 6))).toBe(false);
    expect(answers.take()).toBeUndefined();
  });

  test("leaves at once for another leader, in another term, with another barrier", () => {
    const answers = new RepeatedAnswers(raftAdapter);
    answers.holds(accepted(two, 5));
    expect(answers.holds(accepted(three, 5))).toBe(false);
    expect(answers.holds(accepted(three, 5, 1))).toBe(false);
    expect(answers.holds(accepted(three, 5, 1, 2))).toBe(false);
  });

  test("nothing else is held back", () => {
    const answers = new RepeatedAnswers(raftAdapter);
    for (let time = 0; time < 2; time++) {
      expect(answers.holds(append(two, 5))).toBe(false);
      const message: RaftMessage = { type: "heartbeatReply", term: 1 as Term, barrier: 0 };
      expect(answers.holds({ to: two, message })).toBe(false);
    }
  });
});
