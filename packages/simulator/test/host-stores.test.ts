/** What the checks know of the states that a member has stored. */
import { crc32 } from "node:zlib";
import { memberId } from "@quipu/consensus";
import type { Chain } from "@quipu/log";
import { expect, test } from "vitest";
import { HostStores, type HostStoresOptions } from "../src/cluster/host-stores.ts";

test("a member had exactly the states that were on its disk when that was lost", () => {
  const text = '{"position":171}';
  const files = new Map([["store/shard-3", new TextEncoder().encode(`${text}\n${crc32(text)}\n`)]]);
  const member = memberId(2);
  const stores = new HostStores({
    ...{ node: 2, note: () => undefined, member: () => member },
    chains: { of: () => ({ adopted: () => undefined }) },
    disk: () => ({ durable: (name: string) => files.get(name) }),
  } as unknown as HostStoresOptions);
  for (const shard of [2, 3]) stores.goesBy(shard, { version: 1 } as Chain);
  stores.beforeLoss();
  files.clear();
  expect([2, 3].map((shard) => stores.stateUpTo(member, shard))).toEqual([0, 171]);
});
