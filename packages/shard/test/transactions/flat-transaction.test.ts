/** Flat transactions and their branches. coordinator.slow.test.ts compares their replies with those of one shard. */
import type { Operation, TransactionCommand } from "@quipu/state";
import { keySlot, ShardMap } from "@quipu/routing";
import { expect, test } from "vitest";
import { branchesOf } from "../../src/transactions/branches.ts";
import { slotsOf } from "../../src/transactions/command-shares.ts";
import { Copier, flatten } from "../../src/transactions/flat-transaction.ts";
import { defaultCoordinatorLimits as limits } from "../../src/transactions/limits.ts";
import { bytes } from "./random-commands.ts";

test("each shard gets its own keys; the primary has the lowest slot of an operation", () => {
  const map = ShardMap.even(3);
  const keys = ["a", "b", "c", "d", "e", "f"].map(bytes);
  const flat = flatten(
    {
      type: "transaction",
      watches: [{ database: 0, key: bytes("w"), version: { lsn: 1 as never, index: 0 } }],
      conditions: [],
      atomicity: "each",
      operations: [{ type: "getMany", database: 0, keys }],
    },

    limits,
  );
  const branches = branchesOf(flat, map);
  const slots = keys.map((key) => keySlot(key));
  expect(branches[0]?.slot).toBe(Math.min(...slots));
  expect(branches.flatMap(({ work }) => work.indexes).toSorted((left, right) => left - right)).toEqual([
    0, 1, 2, 3, 4, 5,
  ]);
  for (const { slot, work } of branches) {
    for (const operation of work.operations) {
      expect(map.shardOf(slotsOf(operation)[0] as number)).toBe(map.shardOf(slot));
    }
  }
  expect(branches.every(({ isReadOnly }) => isReadOnly)).toBe(true);
});

test("commands on a whole database, and ones that are too large, are refused", () => {
  const inTransaction = (operation: Operation): TransactionCommand => ({
    type: "transaction",
    watches: [],
    conditions: [],
    atomicity: "each",
    operations: [operation],
  });
  expect(() => flatten(inTransaction({ type: "flush", database: 0 }), limits)).toThrow(
    /cannot include commands on whole databases/,
  );
  const keys = ["a", "b", "c"].map(bytes);
  const small = { ...limits, keysMax: 2 };
  expect(() => flatten({ type: "getMany", database: 0, keys }, small)).toThrow(/at most 2 keys/);
  expect(() => new Copier(2).copy(keys)).toThrow(/at most 2 bytes/);
});
