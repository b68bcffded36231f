/**
 * The order rule: an abandoned record does not appear after records that were proposed later. Multi-Paxos with
 * independent slots does not guarantee this: an old value that one acceptor has in a higher slot may still be chosen
 * (docs/design/consensus.md#multi-paxos).
 */
import { type LogIndex, type MemberId, memberId, type PaxosMessage } from "@quipu/consensus";
import { describe, expect, test } from "vitest";
import { deliveredTexts, leaderOf, newCluster, type PaxosCluster, propose } from "./cluster.ts";
import { PaxosInvariants } from "./invariants.ts";
import { accept, ballot, heartbeat, Lone, prepare, sentOf, slot } from "./lone.ts";

const [one, two, three] = [1, 2, 3].map(memberId) as [MemberId, MemberId, MemberId];

/** Only these two members run and are connected, until `leader` leads. */
function electAmong(cluster: PaxosCluster, leader: MemberId, other: MemberId): void {
  for (let tries = 0; tries < 20 && leaderOf(cluster) !== leader; tries++) {
    for (let tick = 0; tick < 10; tick++) {
      for (const member of [leader, other]) cluster.step(member, { type: "tick" });
      cluster.stabilize([leader, other]);
    }
    const now = leaderOf(cluster);
    if (now === other) cluster.step(other, { type: "transferLeadership", to: leader });
    cluster.stabilize([leader, other]);
  }
  expect(leaderOf(cluster)).toBe(leader);
}

/**
 * Leader 1 leaves "old" in slot 2 on its own disk only. Member 2 does not see it, and chooses another value in slot 1.
 * Then 1 and 3 continue.
 */
function schedule(): string[] {
  const invariants = new PaxosInvariants();
  const cluster = newCluster({ size: 3, watch: (event) => invariants.watch(event) });
  electAmong(cluster, one, two);
  // Messages to 2 and 3 are lost. With a single persist, slot 1 would also be missing on its own disk.
  propose(cluster, one, "given up");
  propose(cluster, one, "old");
  cluster.persist(one);
  cluster.network = [];
  electAmong(cluster, two, three);
  propose(cluster, two, "new");
  cluster.stabilize([two, three]);
  expect(deliveredTexts(cluster.seat(two))).toEqual(["new"]);
  cluster.network = [];
  electAmong(cluster, one, three);
  propose(cluster, one, "last");
  cluster.stabilize();
  return deliveredTexts(cluster.seat(one));
}

describe("order rule", () => {
  test("an abandoned value in a higher slot does not appear after values chosen later", () => {
    expect(schedule()).toEqual(["new", "last"]);
  });

  test("an acceptor that follows a new leader deletes values above the slots that this leader has recovered", () => {
    const acceptor = new Lone({ entries: [slot(1, [1, 1], "a"), slot(6, [1, 1], "old")] });
    acceptor.receive(3, heartbeat([2, 2], { freeFrom: 5 }));
    // It does so only after it has the recovered slots: until then, another candidate may ask for its values.
    expect(acceptor.slots).toEqual(["a", "-", "-", "-", "-", "old"]);
    acceptor.receive(3, accept([2, 2], 1, ["a", "b", "c", "d"], { freeFrom: 5 }));
    expect(acceptor.slots).toEqual(["a", "b", "c", "d"]);
    expect(acceptor.disk.hardState.accepted).toEqual({ ballot: ballot([2, 2]), freeFrom: 5 });
    acceptor.restart();
    expect(acceptor.slots).toEqual(["a", "b", "c", "d"]);
  });

  test("if the leader recovered nothing, its first message is enough", () => {
    const acceptor = new Lone({ entries: [slot(2, [1, 1], "old")] });
    acceptor.receive(3, heartbeat([2, 2], { freeFrom: 1 }));
    expect(acceptor.slots).toEqual([]);
    expect(acceptor.disk.hardState.accepted).toEqual({ ballot: ballot([2, 2]), freeFrom: 1 });
  });

  test("recovered slots may arrive in any order, and are accepted in one write", () => {
    const acceptor = new Lone({ entries: [slot(1, [1, 1], "a"), slot(2, [1, 1], "b")] });
    const parts = [3, 1, 2].map((index) => accept([2, 2], index, [`v${index}`], { freeFrom: 4 }));
    const answers = parts.flatMap((part) => acceptor.receive(3, part));
    expect(sentOf(answers, "accepted")).toMatchObject([{ match: 3 }]);
    expect(sentOf(answers, "paxosHeartbeatReply").map(({ match, received }) => [match, received])).toEqual([
      [0, 0],
      [0, 1],
    ]);
    expect(acceptor.slots).toEqual(["v1", "v2", "v3"]);
  });

  test("a candidate uses the highest accepted ballot among the answers, and no lower one after it", () => {
    const candidate = new Lone({ promised: [5, 2], entries: [slot(6, [1, 0], "old")] });
    candidate.campaign();
    const entries = [slot(1, [2, 1], "a")];
    candidate.receive(2, candidate.promised({ entries, accepted: { ballot: [2, 1], freeFrom: 1 } }));
    expect(candidate.slots).toEqual(["a"]);
    expect(candidate.disk.hardState.accepted).toMatchObject({ freeFrom: 2 });
  });

  test("in slots that this leader had recovered, an older value may be chosen, and is kept", () => {
    const candidate = new Lone({ promised: [5, 2], entries: [slot(1, [1, 0], "a"), slot(2, [1, 0], "b")] });
    candidate.campaign();
    const accepted = { ballot: [2, 1], freeFrom: 3 } as const;
    candidate.receive(2, candidate.promised({ entries: [slot(3, [2, 1], "c")], accepted }));
    expect(candidate.slots).toEqual(["a", "b", "c"]);
  });

  test("an acceptor reports the ballot in which it accepted, and no values that it has not accepted", () => {
    const acceptor = new Lone({
      entries: [slot(1, [1, 1], "a"), slot(2, [1, 1], "b")],
      accepted: { ballot: [1, 1], freeFrom: 1 },
    });
    acceptor.receive(3, accept([2, 2], 2, ["v2"], { freeFrom: 3 }));
    const promised = acceptor.ask(2, prepare([3, 1])) as Extract<PaxosMessage, { type: "promised" }>;
    expect(promised.accepted).toEqual({ ballot: ballot([1, 1]), freeFrom: 1 as LogIndex });
    expect(promised.entries).toEqual([slot(1, [1, 1], "a"), slot(2, [1, 1], "b")]);
  });
});
