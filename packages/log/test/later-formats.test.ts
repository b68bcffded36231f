/** What a later version has stored about a log is no damage, so nothing may repair or replace it. */
import { expect, test } from "vitest";
import { replicationOf } from "../src/engines/group/loglet.ts";
import { restoreGroup } from "../src/engines/group/restore.ts";
import { ChainReplication } from "../src/virtual-log/chain-replication.ts";

const chain = new ChainReplication({
  members: undefined,
  segments: () => [],
  nextRead: () => 1,
  refresh: async () => {},
});
const readers = {
  "the start of a shard's log": (bytes: Uint8Array) => chain.installed(bytes),
  "the start of a group's log": (bytes: Uint8Array) => replicationOf({} as never).installed(bytes),
  "the state of a group": (bytes: Uint8Array) => restoreGroup({ hardState: () => bytes } as never, 1),
};

test.each(Object.entries(readers))("%s is told from damage", async (_, read) => {
  await expect(read(Uint8Array.of(3, 1, 2))).rejects.toMatchObject({ code: "VERSION_TOO_OLD" });
  for (const damaged of [[], [0], [1, 255]])
    await expect(read(Uint8Array.from(damaged))).rejects.toMatchObject({ code: "LOG_CORRUPT" });
});
