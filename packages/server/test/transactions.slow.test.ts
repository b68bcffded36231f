/** Transactions over several counters: Q.TRANSACTION on the real state machine. */
import type { Caller } from "@quipu/shard";
import { openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { describe, expect, test } from "vitest";
import { changedReplica } from "./changed-replica.ts";

describe("Q.TRANSACTION", () => {
  test("executes all operations or none", async () => {
    const { client } = await openTestServer();
    const caller = await client();
    await caller.ask("SET stock 5");
    expect(await caller.ask("Q.TRANSACTION IF stock ATLEAST 3 ADD stock -3 ADD sold 3 GET sold")).toBe(
      "*3\r\n:2\r\n:3\r\n$1\r\n3\r\n",
    );
    expect(await caller.ask("Q.TRANSACTION IF stock ATLEAST 3 ADD stock -3 ADD sold 3")).toMatch(/^-CONFLICT /);
    await caller.ask("SET name text");
    expect(await caller.ask("Q.TRANSACTION ADD stock 1 ADD name 1")).toMatch(/^-ERR value is not an integer/);
    expect(await caller.ask("MGET stock sold")).toBe("*2\r\n$1\r\n2\r\n$1\r\n3\r\n");
  });

  test.each([
    ["IF a EXISTS", false],
    ["IF a ABSENT", true],
    ["IF a EQUALS 0", true],
    ["IF a EQUALS 1", false],
    ["IF a ATMOST 0", true],
    ["IF a ATMOST -1", false],
  ])("%s of an absent counter: %s", async (condition, holds) => {
    const { client } = await openTestServer();
    const caller = await client();
    expect(await caller.ask(`Q.TRANSACTION ${condition} SET b 1`)).toMatch(holds ? /^\*1\r\n\+OK/ : /^-CONFLICT /);
    expect(await caller.ask("EXISTS b")).toBe(holds ? ":1\r\n" : ":0\r\n");
  });

  test("accepts any command on keys, with options if the number of words is given", async () => {
    const { client } = await openTestServer();
    const caller = await client();
    const command = "Q.TRANSACTION INCR a *4 SET a 5 KEEPTTL PEXPIRE a 60000 STRLEN a GETDEL a Q.CAS a ~ 7";
    expect(await caller.ask(command)).toBe("*6\r\n:1\r\n+OK\r\n:1\r\n:1\r\n$1\r\n5\r\n*2\r\n:1\r\n:7\r\n");
    expect(await caller.ask("COMMAND GETKEYS Q.TRANSACTION IF a EXISTS *5 MSET b 1 c 2 GET d")).toBe(
      "*4\r\n$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n$1\r\nd\r\n",
    );
  });

  test("can have an idempotency key", async () => {
    const { client } = await openTestServer();
    const caller = await client();
    for (let attempt = 1; attempt <= 2; attempt++) {
      expect(await caller.ask("Q.ONCE k Q.TRANSACTION ADD a 1 DEL b")).toBe("*2\r\n:1\r\n:0\r\n");
    }
  });

  test("a session with an excessive lifetime is refused, because its entry would be stored that long", async () => {
    const { client } = await openTestServer();
    const caller = await client();
    const id = `ffffffffffff-${"0".repeat(32)}`;
    expect(await caller.ask(`Q.BATCH ${id} 1 1 TXN ADD a 1`)).toMatch(/^-ERR the session lifetime must be /);
    expect(await caller.ask("EXISTS a")).toBe(":0\r\n");
  });

  test.each(["ABORTED", "OVERLOADED"] as const)(
    "in a session, %s is an error of the whole batch, because a repetition may get another reply",
    async (code) => {
      const submit = (caller: Caller, tag: number): void => {
        caller.deliver(tag, { type: "error", code });
        caller.flush();
      };
      const { client } = await openTestServer({}, { wrap: (replica) => changedReplica(replica, { submit }) });
      const caller = await client();
      const [, id] = (await caller.ask("Q.SESSION 1000")).split("\r\n").slice(1);
      expect(await caller.ask(`Q.BATCH ${id} 1 1 TXN ADD a 1`)).toMatch(/^-(TRYAGAIN|OVERLOADED) /);
    },
  );

  test.each([
    ["Q.TRANSACTION IF a NEVER ADD a 1", /^-ERR a condition must be /],
    ["Q.TRANSACTION IF a EQUALS x ADD a 1", /^-ERR value is not an integer/],
    ["Q.TRANSACTION ADD a 1 PING b", /^-ERR operation 1 of the transaction /],
    ["Q.TRANSACTION DBSIZE", /^-ERR wrong number of arguments/],
    ["Q.TRANSACTION KEYS *", /^-ERR operation 0 of the transaction /],
    ["Q.TRANSACTION *1 GET a", /^-ERR operation 0 of the transaction /],
    ["Q.TRANSACTION *9 SET a 1", /^-ERR operation 0 of the transaction /],
    ["Q.TRANSACTION *-2 GET a", /^-ERR operation 0 of the transaction /],
    ["Q.TRANSACTION *", /^-ERR wrong number of arguments/],
    ["Q.TRANSACTION ADD a", /^-ERR operation 0 of the transaction /],
    ["Q.TRANSACTION IF a", /^-ERR syntax error/],
  ])("refuses %s", async (command, reply) => {
    const { client } = await openTestServer();
    expect(await (await client()).ask(command)).toMatch(reply);
  });
});
