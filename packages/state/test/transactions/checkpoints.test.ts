/**
 * Tests the entries of transactions in checkpoints: they are created, removed and created again between any two
 * checkpoints.
 */
import { expect, test } from "vitest";
import type { TransactionId } from "@quipu/tables/common/transaction-id";
import { bytesTie } from "@quipu/tables/storage/kept-entries";
import { transactionStoreKey, transactionStoreKeyTie } from "@quipu/tables/transactions/branch";
import { MemoryStore, restoreFrom } from "../support/memory-store.ts";
import { add, finish, id, prepare, ShardBench } from "./shard-bench.ts";

const branchPrefix = 0x70;

const { primarySlot } = id(1);
const transactions: readonly TransactionId[] = [
  // The first two have keys with the same tie, the last two the same hash.
  { primarySlot, node: 1, incarnation: 1, number: 40 },
  { primarySlot, node: 1, incarnation: 2, number: 9 },
  { primarySlot, node: 3, incarnation: 1, number: 7 },
  { primarySlot, node: 3, incarnation: 1, number: 7 + 2 ** 32 },
];

test("a part that comes again while the store still holds the last one is one entry, whatever its neighbours", () => {
  const shard = new ShardBench();
  const store = new MemoryStore();
  const checkpoint = (): void => {
    store.act(shard.machine, "freeze", 0);
    store.act(shard.machine, "finish", 3);
    expect(restoreFrom(store.entries()).stateHash()).toBe(shard.machine.stateHash());
  };
  const reserve = (transaction: TransactionId): void => {
    expect(shard.step(prepare(1, [add("a", 1)], { transaction }))).toMatchObject({ type: "prepared" });
  };
  const commit = (transaction: TransactionId): void => {
    expect(shard.step({ ...finish(1, true), transaction })).toMatchObject({ type: "committed" });
  };
  for (const again of [transactions, transactions.toReversed(), transactions.slice(1, 3)]) {
    for (const transaction of again) reserve(transaction);
    checkpoint();
    for (const transaction of again) commit(transaction);
    for (const transaction of again.toReversed()) reserve(transaction);
    checkpoint();
    for (const transaction of again) commit(transaction);
  }
  checkpoint();
  expect(store.entries().filter(({ key }) => key[0] === branchPrefix)).toEqual([]);
  expect(shard.get("a")).toBe("20");
});

test("the tie of a transaction's key is that of its bytes: by it, entries that are due together have their order", () => {
  const numbers = [0, 1, 127, 128, 16_384, 2 ** 31, 2 ** 35 + 5, Number.MAX_SAFE_INTEGER];
  for (const number of numbers) {
    const transaction = { primarySlot: 16_383, node: number % 70_000, incarnation: 3, number };
    const tie = transactionStoreKeyTie(0x64, 300, transaction);
    expect(tie).toBe(bytesTie(transactionStoreKey(0x64, 300, transaction)));
  }
});
