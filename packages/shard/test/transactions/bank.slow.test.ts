/** Transactions are atomic, are executed once and leave nothing behind, whatever happens to steps and coordinators. */
import { SeededRandom } from "@quipu/core";
import { effort, sample, stride } from "@quipu/processes/testing";
import { keySlot, SlotSet, slotCount } from "@quipu/routing";
import { describe, expect, test } from "vitest";
import { Bank, initialBalance, type Transfer, witnessesOf } from "./bank.ts";
import { commitTimes } from "./faulty-shards.ts";
import { type TestShards, testShards } from "./test-shards.ts";

const trouble = { accounts: 12, nodes: 3, clients: 8, faultsPerThousand: 30, deathsPerThousand: 5 };
const calm = { ...trouble, faultsPerThousand: 0, deathsPerThousand: 0 };

const expectedWitnesses: Readonly<Record<Transfer["fate"], readonly string[]>> = {
  done: ["1"],
  "not done": ["nil"],
  unknown: ["nil", "1"],
  "in progress": [],
};

function expectWhole(bank: Bank, shards: TestShards): void {
  expect(shards.inProgress()).toEqual([]);
  for (const transfer of bank.transfers) {
    const [taken, given] = witnessesOf(transfer).map((name) => shards.read(name));
    expect(given, `half of transfer ${transfer.number} was done`).toBe(taken);
    expect(expectedWitnesses[transfer.fate], `transfer ${transfer.number} is ${transfer.fate}`).toContain(taken);
  }
  const total = bank.accounts.length * initialBalance;
  expect(bank.accounts.reduce((sum, account) => sum + Number(shards.read(account)), 0)).toBe(total);
  expect(bank.sums.filter((sum) => sum !== total)).toEqual([]);
}

/** An account on another shard. */
function elsewhere({ map }: TestShards, account: string): string {
  const shardOf = (name: string): number => map.shardOf(keySlot(new TextEncoder().encode(name)));
  return ["account1", "account2", "account3"].find((other) => shardOf(other) !== shardOf(account)) as string;
}

function done(bank: Bank): number {
  return bank.transfers.filter(({ fate }) => fate === "done").length;
}

describe.each(["two", "three"] as const)("%s phases", (protocol) => {
  test("a bank without faults", async () => {
    const shards = testShards(4);
    const bank = new Bank(shards, shards.clock, { ...calm, seed: 1, protocol });
    await bank.run(2_000);
    await bank.pass(200);
    expectWhole(bank, shards);
    expect(bank.transfers.every(({ fate }) => fate === "done" || fate === "not done")).toBe(true);
    expect(done(bank)).toBeGreaterThan(100);
    expect(bank.sums.length).toBeGreaterThan(10);
  }, 60_000);

  const seeds = Array.from({ length: effort(3) }, (_, at) => at + 1);
  test.each(seeds)(
    "a bank with faults, seed %i",
    async (seed) => {
      const shards = testShards(4);
      const bank = new Bank(shards, shards.clock, { ...trouble, seed, protocol });
      await bank.run(8_000);
      await bank.pass(12_000);
      expectWhole(bank, shards);
      expect(done(bank)).toBeGreaterThan(10);
      expect(bank.deaths).toBeGreaterThan(5);
      // A restore to one moment would otherwise take the finish of one shard, and not that of another.
      const times = [...(commitTimes.get(shards)?.values() ?? [])];
      expect(new Set(times.map(({ size }) => size))).toEqual(new Set([1]));
    },
    60_000,
  );

  test.each(sample([2, 3]))(
    "a bank with faults whose shards are split again and again, seed %i",
    async (seed) => {
      const shards = testShards(1 + (seed % 3));
      const bank = new Bank(shards, shards.clock, { ...trouble, seed, protocol });
      const random = new SeededRandom(seed);
      const splitOne = (): void => {
        shards.clock.setTimer(1 + random.below(20), splitOne);
        const account = bank.accounts[random.below(bank.accounts.length)] as string;
        const slot = keySlot(new TextEncoder().encode(account));
        const shard = shards.map.shardOf(slot);
        // Split only a shard on which transactions have just reserved several keys.
        const claimed = shards.machines[shard]?.machine.keysWithIntents ?? 0;
        if (shards.map.shards.length > 16 || claimed < 4 || random.chance(4, 5)) return;
        // The slot of one account, or all above it.
        const leaving = SlotSet.of([[slot, random.chance(1, 2) ? slot : slotCount - 1]]);
        const own = leaving.without(leaving.without(shards.map.slotsOf(shard)));
        if (shards.map.refusalOfSplit(shard, own) === undefined) shards.split(shard, own);
      };
      splitOne();
      await bank.run(8_000);
      await bank.pass(12_000);
      expectWhole(bank, shards);
      expect(done(bank)).toBeGreaterThan(10);
      expect(shards.map.shards.length).toBeGreaterThan(4);
    },
    60_000,
  );

  test("if a coordinator dies after any of its steps, all reservations end within 2 s after the deadline", async () => {
    for (let run = 0; run < 36; run += stride()) {
      const steps = run % 9;
      const shards = testShards(4);
      const bank = new Bank(shards, shards.clock, { ...calm, seed: run, protocol, clients: 0 });
      await bank.run(0);
      const transfer: Transfer = { number: 1, from: "account0", to: elsewhere(shards, "account0"), fate: "unknown" };
      bank.node(0).shards.commandsLeft = steps;
      void bank.ask(0, bank.commandOf(transfer, 10));
      let longestMs = 0;
      for (let passed = 0; passed < 8_000; passed += 50) {
        await bank.pass(50);
        for (const { state, deadlineMs } of shards.inProgress()) {
          if (state === "prepared") longestMs = Math.max(longestMs, shards.clock.wallMs() - deadlineMs);
        }
      }
      expect(longestMs, `after ${steps} steps`).toBeLessThan(2_000);
      bank.transfers.push(transfer);
      expectWhole(bank, shards);
    }
  }, 60_000);

  test("if the primary shard is unavailable after the votes, three-phase transactions are decided without it", async () => {
    const shards = testShards(3);
    const bank = new Bank(shards, shards.clock, { ...calm, accounts: 3, seed: 1, protocol, clients: 0 });
    const keys = ["b", "c", "a"].map((name) => ({ key: new TextEncoder().encode(name), value: new Uint8Array([49]) }));
    // All votes are sent: three with three phases, or two of the participants beside the primary. Then the coordinator
    // dies.
    bank.node(0).shards.commandsLeft = protocol === "three" ? 3 : 2;
    void bank.ask(0, { type: "setMany", database: 0, pairs: keys, ifNoneExists: false });
    await bank.pass(20);
    const primary = shards.machines[0];
    if (primary !== undefined) primary.isAway = true;
    await bank.pass(6_000);
    const held = shards.inProgress().filter(({ state }) => state === "prepared");
    expect(held.length).toBe(protocol === "three" ? 1 : 2);
    if (primary !== undefined) primary.isAway = false;
    await bank.pass(3_000);
    expect(shards.inProgress()).toEqual([]);
    expect(new Set(["a", "b", "c"].map((name) => shards.read(name))).size).toBe(1);
  }, 60_000);
});
