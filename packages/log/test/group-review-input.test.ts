/** No message from a peer ends the process, not even one that is too large for this node's write-ahead log. */
import type { Entry, LogIndex, MemberId, PaxosMessage, RaftMessage, Term } from "@quipu/consensus";
import type { GroupEngine, PeerMessage } from "@quipu/protocol";
import { describe, expect, test } from "vitest";
import { at, bothEngines, bytesOf, TestCluster } from "./group-harness.ts";

const big = new Uint8Array(300 * 1024); // The test's write-ahead log takes frames of 192 KiB, its groups appends of 64 KiB.

async function openCluster(
  engine: GroupEngine,
  seed: number,
): Promise<{ cluster: TestCluster; leader: MemberId; follower: MemberId }> {
  const cluster = await TestCluster.open({ engine, seed, core: { messageBytesMax: 64 * 1024 } });
  await cluster.until(() => cluster.leader() !== undefined);
  const leader = cluster.leader() as MemberId;
  await cluster.until(cluster.node(leader).log.append([bytesOf("a")]));
  const follower = cluster.follower();
  await cluster.until(() => cluster.group(follower).inspect().committed === cluster.group(leader).inspect().last);
  return { cluster, leader, follower };
}

async function expectServing(cluster: TestCluster): Promise<void> {
  await cluster.forMs(1000);
  for (const { log, fatal } of cluster.nodes.values()) {
    await cluster.until(log.append([bytesOf("b")]));
    expect(fatal).toEqual([]);
  }
}

describe.each(bothEngines)("%s: a peer that keeps to no limit", (engine) => {
  test("a forward of more than an append may have is not proposed", async () => {
    const { cluster, leader, follower } = await openCluster(engine, 1);
    const { last } = cluster.group(leader).inspect();
    const { hub, log } = cluster.node(follower);
    const send = hub.send.bind(hub);
    hub.send = (to, message) => {
      if (message.type !== "forward" || message.rpc.kind !== "call") send(to, message);
      else send(to, { ...message, rpc: { ...message.rpc, body: { kind: "append", records: [big] } } });
    };
    const appended = log.append([bytesOf("small")]);
    await cluster.forMs(200);
    expect(cluster.group(leader).inspect().last).toBe(last);
    hub.send = send;
    await cluster.until(appended);
    await expectServing(cluster);
  });

  test("entries of more than a write takes are not appended", async () => {
    const { cluster, leader, follower } = await openCluster(engine, 2);
    const { last, lastTerm, term: now } = cluster.group(follower).inspect();
    const { group } = cluster.group(leader);
    const entries: readonly Entry[] = [{ index: at(last + 1), term: now, kind: "record", data: big }];
    const message: PeerMessage =
      engine === "raft"
        ? { type: "raft", group, message: appendEntries(now, last, lastTerm, entries) }
        : { type: "paxos", group, message: accept(now, cluster.group(leader).inspect().start.index + 1, entries) };
    cluster.node(leader).hub.send(follower, message);
    await cluster.forMs(20);
    expect(cluster.group(follower).inspect().last).toBe(last);
    await expectServing(cluster);
  });
});

function appendEntries(now: Term, last: LogIndex, lastTerm: Term, entries: readonly Entry[]): RaftMessage {
  const before = { previousIndex: last, previousTerm: lastTerm };
  return { type: "appendEntries", term: now, ...before, entries, commit: at(0), barrier: 0 };
}

/** An accept message of a leader that found an empty group. */
function accept(now: Term, freeFrom: number, entries: readonly Entry[]): PaxosMessage {
  return { type: "accept", ballot: now, freeFrom: at(freeFrom), entries, chosen: at(0), barrier: 0 };
}
