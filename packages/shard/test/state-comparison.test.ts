/** Finds out which replica differs, and informs the others. */
import { type Configuration, type MemberId, memberOf } from "@quipu/consensus";
import { clusterNodesMax, type Lsn } from "@quipu/core";
import type { StateHashes } from "@quipu/protocol";
import { CounterMachine, RecordBuilder } from "@quipu/state";
import { describe, expect, test } from "vitest";
import { Agreement } from "../src/agreement/agreement.ts";
import { RecentHashes } from "../src/agreement/comparison.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";

const [first, second, third] = [memberOf(1, 0), memberOf(2, 0), memberOf(3, 0)];
const configuration: Configuration = {
  voters: [first, second, third],
  outgoing: [],
  learners: [],
  learnersNext: [],
};

const otherHash = "00000000000000aa";

test("a replica that detects that it differs sends its hash to the others before it ends", () => {
  const events: unknown[] = [];
  let receive: (from: MemberId, message: StateHashes) => void = () => undefined;
  const comparison = new Agreement({
    shard: 0,
    link: {
      member: third,
      handle: (_, handler) => void (receive = handler as typeof receive),
      near: () => [first, second],
      send: (to, message) => events.push([to, (message as StateHashes).hashes]),
    },
    clock: new ManualClock(),
    configuration: () => configuration,
    onDiverged: () => events.push("diverged"),
    onReport: ({ whose }) => events.push(whose),
    onProgress: () => undefined,
  });
  const machine = new CounterMachine();
  comparison.begin(machine, 5);
  // The others reached this position first.
  const hashes = [{ position: 1, hash: otherHash }];
  for (const from of [first, second]) {
    receive(from, { type: "stateHash", shard: 0, incarnation: 1, hashes });
  }
  events.length = 0;
  machine.apply(1 as Lsn, new RecordBuilder().finish({ node: 1, incarnation: 1, number: 1 }, 5_000));
  comparison.applied(1 as Lsn);
  const own = [{ position: 1, hash: machine.stateHash() }];
  expect(events).toEqual([[first, own], [second, own], "ours", "diverged"]);
});

test("in the largest cluster, a replica answers only the first message of each other one, and only its sender", () => {
  const others = Array.from({ length: clusterNodesMax - 1 }, (_, at) => memberOf(at + 2, 0));
  const receivers: MemberId[] = [];
  let receive: (from: MemberId, message: StateHashes) => void = () => undefined;
  const comparison = new Agreement({
    shard: 0,
    link: {
      member: first,
      handle: (_, handler) => void (receive = handler as typeof receive),
      near: () => others,
      send: (to) => receivers.push(to),
    },
    clock: new ManualClock(),
    configuration: () => configuration,
    onDiverged: () => undefined,
    onReport: () => undefined,
    onProgress: () => undefined,
  });
  comparison.begin(new CounterMachine(), 5);
  receivers.length = 0;
  for (const from of [...others, ...others]) receive(from, { type: "stateHash", shard: 0, incarnation: 1, hashes: [] });
  expect(receivers).toHaveLength(others.length);
  expect(receivers).toEqual(others);
});

test.each([10, 40])("with %i new keys in each millisecond, no record hashes many of them", (keys) => {
  const machine = new CounterMachine();
  let hashedMax = 0;
  for (let number = 1; number <= 1_000; number++) {
    const builder = new RecordBuilder();
    for (let at = 0; at < keys; at++)
      builder.command({ type: "add", database: 0, key: Buffer.from(`${number}:${at}`), delta: 1 }, 1_000_000);
    const pending = machine.hashPendingCount + keys;
    machine.apply(number as Lsn, builder.finish({ node: 1, incarnation: 1, number }, 7_000 + number));
    hashedMax = Math.max(hashedMax, pending - machine.hashPendingCount);
  }
  expect(machine.hashPendingCount).toBe(0);
  expect(hashedMax).toBeLessThan(500);
});

describe("a majority that has continued", () => {
  /** The hashes of a node that was at 10, 15 and 20, and of one that was at 10 and 20. */
  const goneOn = (): RecentHashes => {
    const recentHashes = new RecentHashes();
    for (const [position, hash] of [
      [10, "a"],
      [20, "b"],
    ] as const) {
      recentHashes.addOwn(position, hash);
      recentHashes.addOther(second, 1, [{ position, hash }]);
      if (position === 10) recentHashes.addOwn(15, "c");
    }
    return recentHashes;
  };

  test("still learns that a slow replica differed, until that replica has a new state", () => {
    const recentHashes = goneOn();
    recentHashes.addOther(third, 1, [{ position: 10, hash: otherHash }]);
    expect(recentHashes.judge(configuration, first)).toEqual({ type: "agreed", position: 20, differing: [third] });
    recentHashes.addOther(third, 2, []);
    expect(recentHashes.judge(configuration, first)).toEqual({ type: "agreed", position: 20, differing: [] });
  });

  test("does not report a replica that agrees again, or one that differed at a position without a majority", () => {
    const recentHashes = goneOn();
    recentHashes.addOther(third, 1, [
      { position: 10, hash: otherHash },
      { position: 20, hash: "b" },
    ]);
    expect(recentHashes.judge(configuration, first)).toMatchObject({ differing: [] });
    const early = goneOn();
    early.addOther(third, 1, [{ position: 15, hash: otherHash }]);
    expect(early.judge(configuration, first)).toMatchObject({ position: 20, differing: [] });
  });
});
