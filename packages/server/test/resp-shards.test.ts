/** The same conversations with several shards: clients notice no difference. */
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { openShardedServer } from "@quipu/testkit/fixtures/sharded-server";
import { connect, type Step, type TransactionBuilder } from "quipudb-client";
import { expect, test } from "vitest";
import { redisReplies } from "./redis-replies.ts";
import { converse } from "./resp-conversation.ts";
import { SlowClock } from "./slow-clock.ts";

test.each(["strings", "transactions", "resp3"] as const)("%s: replies equal those of Redis 7.0.15", async (name) => {
  expect(await converse((await openShardedServer(new SlowClock())).client, name)).toEqual(redisReplies[name]);
});

test("a transaction takes any command on keys, on whatever shards they are", async () => {
  const { client } = await openShardedServer();
  await client.ask("MSET a 1 b 2 c 3");
  expect(await client.ask("Q.TRANSACTION *4 SET a 5 KEEPTTL EXPIRE b 60 GETDEL c *4 DELEX a IFEQ 5 EXISTS a")).toBe(
    "*5\r\n+OK\r\n:1\r\n$1\r\n3\r\n:1\r\n:0\r\n",
  );
  expect(await client.ask("Q.TRANSACTION ADD a 1 RENAME c b")).toBe("-ERR no such key\r\n");
  expect(await client.ask("Q.TRANSACTION ADD a 1 RENAME b c ADD c 1")).toBe("*3\r\n:1\r\n+OK\r\n:3\r\n");
  expect(await client.ask("MGET a b c")).toBe("*3\r\n$1\r\n1\r\n$-1\r\n$1\r\n3\r\n");
});

test("a hash is moved by RENAME, as on one shard", async () => {
  const { client } = await openShardedServer();
  await client.ask("HSET a f 1");
  expect(await client.ask("RENAME a b")).toBe("+OK\r\n");
  expect(await client.ask("HGET b f")).toBe("$1\r\n1\r\n");
});

test("a transaction can choose its commit protocol, also if it has to wait for others", async () => {
  const { client, port, protocols } = await openShardedServer();
  const transaction = "ADD a 1 ADD b 1 ADD c 1";
  expect(await client.ask(`Q.TRANSACTION PROTOCOL 3PC ${transaction}`)).toBe("*3\r\n:1\r\n:1\r\n:1\r\n");
  expect(await client.ask(`Q.ONCE id Q.TRANSACTION protocol 2pc IF a EXISTS ${transaction}`)).toMatch(/^\*3/);
  expect(await client.ask(`Q.TRANSACTION PROTOCOL 4PC ${transaction}`)).toMatch(
    /^-ERR the commit protocol must be 2PC or 3PC/,
  );
  expect(protocols.splice(0)).toEqual(["three", "two"]);

  const sdk = await connect(`quipu://127.0.0.1:${port}`);
  afterTest(() => sdk.close());
  // A transaction with a read waits for the previous one.
  const build = (t: TransactionBuilder): readonly Step<bigint>[] => [t.add("a"), t.add("b"), t.get("c")];
  const all = (["3pc", "2pc", undefined] as const).map((commitProtocol) => {
    return sdk.transaction(build, commitProtocol === undefined ? {} : { commitProtocol });
  });
  expect(await Promise.all(all)).toEqual([3n, 4n, 5n].map((value) => [value, value, 2n]));
  expect(protocols).toEqual(["three", "two", undefined]);
});
