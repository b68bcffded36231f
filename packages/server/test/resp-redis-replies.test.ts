/** Replies are byte for byte those of Redis: results, errors, edge cases, RESP2 and RESP3. */
import { hasRedis, startRedis } from "@quipu/testkit/fixtures/real-redis";
import { openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { describe, expect, test } from "vitest";
import { redisReplies } from "./redis-replies.ts";
import { type Conversation, converse } from "./resp-conversation.ts";
import { SlowClock } from "./slow-clock.ts";

const conversations = Object.keys(redisReplies) as Conversation[];

describe("Quipu's replies", () => {
  test.each(conversations)("%s: equal those of Redis 7.0.15", async (conversation) => {
    const { client } = await openTestServer({}, { clock: new SlowClock() });
    expect(await converse(await client(), conversation)).toEqual(redisReplies[conversation]);
  });

  test("are the same if all commands arrive in one chunk", async () => {
    const { client } = await openTestServer({}, { clock: new SlowClock() });
    const whole = await client();
    const exchanges = redisReplies.strings;
    const expected = exchanges.map(([, reply]) => reply).join("");
    whole.lines("FLUSHALL", ...exchanges.map(([command]) => command));
    expect(await whole.take(`+OK\r\n${expected}`)).toBe(`+OK\r\n${expected}`);
  });

  test("are the same if every byte arrives separately", async () => {
    const { client } = await openTestServer();
    const slow = await client();
    for (const byte of "*2\r\n$4\r\nINCR\r\n$1\r\na\r\n*2\r\n$3\r\nget\r\n$1\r\na\r\n") {
      slow.send(byte);
      await new Promise((resolve) => setImmediate(resolve));
    }
    expect(await slow.take(":1\r\n$1\r\n1\r\n")).toBe(":1\r\n$1\r\n1\r\n");
  });
});

describe.skipIf(!hasRedis())("the table itself (skipped where redis-server 7.0 is not installed)", () => {
  test.each(conversations)("%s: matches a real Redis", async (conversation) => {
    const client = await startRedis();
    expect(await converse(client, conversation)).toEqual(redisReplies[conversation]);
  });
});
