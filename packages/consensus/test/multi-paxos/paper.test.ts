/** The conditions of "Paxos Made Simple" (Lamport 2001), one by one. */
import { describe, expect, test } from "vitest";
import { accept, ballot, Lone, prepare, sentOf, slot } from "./lone.ts";

describe("Paxos Made Simple", () => {
  test("P1 an acceptor must accept the first proposal that it receives", () => {
    const one = new Lone();
    const answer = one.ask(2, accept([1, 1], 1, ["a"]));
    expect(answer).toMatchObject({ type: "accepted", first: 1, last: 1, match: 1 });
    expect(one.disk.entries).toEqual([slot(1, [1, 1], "a")]);
  });

  test("P1a an acceptor can accept a proposal numbered n iff it has not responded to a prepare request having a number greater than n", () => {
    const one = new Lone();
    expect(one.ask(3, prepare([2, 2]))).toMatchObject({ type: "promised" });
    expect(one.ask(2, accept([1, 1], 1, ["a"]))).toMatchObject({ type: "rejected", promised: ballot([2, 2]) });
    expect(one.ask(3, accept([2, 2], 1, ["b"]))).toMatchObject({ type: "accepted" });
    expect(one.slots).toEqual(["b"]);
  });

  test("P1a and it may ignore a prepare request with a number that is not above what it has promised", () => {
    const one = new Lone({ promised: [3, 2] });
    expect(one.ask(2, prepare([3, 1]))).toMatchObject({ type: "rejected", promised: ballot([3, 2]) });
    // A repeated request gets the same promise, because the first answer may have been lost.
    expect(one.ask(3, prepare([3, 2]))).toMatchObject({ type: "promised" });
  });

  test("P2 different proposals have different numbers: two proposers never share a ballot", () => {
    const ballots = [1, 2, 3].map((member) => {
      const one = new Lone({ member });
      one.campaign();
      return one.view.term;
    });
    expect(new Set(ballots).size).toBe(3);
  });

  test("P2a if a proposal with value v is chosen, then every higher-numbered proposal accepted has value v", () => {
    // Members 2 and 3 have chosen "a" in slot 1; 1 knows nothing. It must not propose before it has an answer of one
    // of them.
    const one = new Lone({ promised: [4, 2] });
    one.campaign();
    expect(one.view.role).toBe("candidate");
    one.receive(2, one.promised({ entries: [slot(1, [1, 1], "a")] }));
    expect(one.slots).toEqual(["a"]);
  });

  test("P2b if a proposal with value v is chosen, then every higher-numbered proposal issued by any proposer has value v", () => {
    const one = new Lone({ promised: [4, 2], entries: [slot(1, [1, 0], "own")] });
    one.campaign();
    const sent = one.receive(2, one.promised({ entries: [slot(1, [2, 1], "chosen")] }));
    expect(one.slots).toEqual(["chosen"]);
    const proposed = sentOf(sent, "accept").flatMap(({ entries }) => entries);
    expect(proposed.map(({ term }) => term)).toEqual([one.view.term, one.view.term].slice(0, proposed.length));
  });

  test("P2c v is the value of the highest-numbered proposal among all proposals accepted by the acceptors in S", () => {
    const one = new Lone({ voters: [1, 2, 3, 4, 5], promised: [4, 2] });
    one.campaign();
    one.receive(2, one.promised({ entries: [slot(1, [1, 1], "low")], accepted: { ballot: [1, 1], freeFrom: 1 } }));
    const entries = [slot(1, [2, 2], "high")];
    one.receive(3, one.promised({ entries, accepted: { ballot: [2, 2], freeFrom: 2 } }));
    expect(one.slots).toEqual(["high"]);
  });

  test("P2c or any value, if no acceptor in S has accepted one: the client's", () => {
    const one = new Lone();
    one.lead();
    one.propose("mine");
    expect(one.slots).toEqual(["mine"]);
  });

  test("§3 a gap below a slot with a value is filled with a no-op", () => {
    const one = new Lone({ promised: [4, 2] });
    one.campaign();
    one.receive(2, one.promised({ entries: [slot(3, [1, 1], "c")] }));
    expect(one.slots).toEqual(["<noop>", "<noop>", "c"]);
  });

  test("§2.5 a promise is remembered in stable storage before the response is sent", () => {
    const one = new Lone();
    const from = one.view.configuration.voters[1] as never;
    expect(one.input({ type: "receive", from, message: prepare([1, 1]) })).toEqual([]);
    expect(sentOf(one.persist(), "promised")).toHaveLength(1);
    expect(one.disk.hardState.term).toBe(ballot([1, 1]));
  });

  test("§2.5 so is what it accepts", () => {
    const one = new Lone();
    const from = one.view.configuration.voters[1] as never;
    expect(one.input({ type: "receive", from, message: accept([1, 1], 1, ["a"]) })).toEqual([]);
    expect(sentOf(one.persist(), "accepted")).toHaveLength(1);
  });

  test("§2.5 a proposer never reuses a number, not even after a crash", () => {
    const one = new Lone();
    one.campaign();
    const first = one.view.term;
    one.restart();
    one.campaign();
    expect(one.view.term).toBeGreaterThan(first);
  });

  test("§2.5 a candidate sends no prepare before its own promise is durable", () => {
    const one = new Lone();
    while (one.view.role === "follower") {
      const sent = one.input({ type: "tick" });
      expect(sentOf(sent, "prepare")).toEqual([]);
      for (const { to, message } of sent) {
        if (message.type !== "electionRequest") continue;
        const none = { ballot: 0 as never, leader: 0 as never, happy: false };
        one.input({ type: "receive", from: to, message: { type: "electionReply", round: message.round, ...none } });
      }
    }
    expect(sentOf(one.persist(), "prepare")).toHaveLength(2);
  });

  test("§2.2 a value is chosen when a majority of the acceptors have accepted it, the proposer among them once it is durable", () => {
    const one = new Lone();
    one.lead();
    one.input({ type: "propose", request: 1, records: [new Uint8Array(1)] });
    one.accept(2, 1, 1, 0);
    expect(one.view.committed).toBe(1);
    const two = new Lone();
    two.lead();
    const from = two.view.configuration.voters[1] as never;
    two.input({ type: "propose", request: 1, records: [new Uint8Array(1)] });
    const message = { type: "accepted", ballot: two.view.term, first: 1, last: 1, match: 1, barrier: 0 } as never;
    two.input({ type: "receive", from, message });
    expect(two.view.committed).toBe(0);
    two.persist();
    expect(two.view.committed).toBe(1);
  });

  test("§3 slots are chosen in any order, and delivered in order", () => {
    const one = new Lone();
    one.lead();
    one.propose("a", "b", "c");
    one.accept(2, 2, 3, 0);
    expect(one.view.committed).toBe(0);
    one.accept(3, 1, 1, 1);
    expect(one.view.committed).toBe(3);
    expect(one.effectsOf("commit").map(({ upTo }) => upTo)).toEqual([3]);
  });

  test("§3 a follower accepts slots after a gap, and reports up to where it has no gap", () => {
    const one = new Lone();
    expect(one.ask(2, accept([1, 1], 3, ["c"]))).toMatchObject({ type: "accepted", first: 3, last: 3, match: 0 });
    expect(one.slots).toEqual(["-", "-", "c"]);
    expect(one.ask(2, accept([1, 1], 1, ["a", "b"], { chosen: 3 }))).toMatchObject({ first: 1, last: 2, match: 3 });
    expect(one.view).toMatchObject({ committed: 3, delivered: 3 });
  });

  test("§3 a new leader runs phase 1 for every slot above those it knows: an incomplete answer does not count", () => {
    const one = new Lone({ promised: [4, 2] });
    one.campaign();
    const ask = one.receive(2, one.promised({ entries: [slot(1, [1, 1], "a")], last: 2, through: 1 }));
    expect(one.view.role).toBe("candidate");
    expect(sentOf(ask, "prepare", 2)).toMatchObject([{ from: 2 }]);
  });
});
