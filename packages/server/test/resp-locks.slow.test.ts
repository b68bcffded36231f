/** Locks and fenced writes over the Redis protocol. */
import { encodeCommand } from "@quipu/protocol";
import { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { openShardedServer } from "@quipu/testkit/fixtures/sharded-server";
import { until } from "@quipu/testkit/fixtures/until";
import { beforeEach, describe, expect, test } from "vitest";

let caller: RawClient;
let other: RawClient;
let port: number;

const servers = [
  ["one shard", async () => (await openTestServer()).port],
  ["several shards", async () => (await openShardedServer()).port],
] as const;

async function connect(): Promise<RawClient> {
  const client = await RawClient.open(port);
  afterTest(() => client.destroy());
  return client;
}

/** Waits until so many clients wait in line. */
const waiting = async (count: number): Promise<void> =>
  await until(async () => (await caller.ask("Q.LOCKS")).split("waiting").length === count + 1);

describe.each(servers)("%s", (_, open) => {
  beforeEach(async () => {
    port = await open();
    [caller, other] = [await connect(), await connect()];
  });

  test("a lock has one owner, and each owner a higher token", async () => {
    expect(await caller.ask("Q.LOCK job:7 30000")).toBe(":1\r\n");
    expect(await other.ask("Q.LOCK job:7 30000")).toBe("$-1\r\n");
    expect(await caller.ask("Q.RENEW job:7 1 30000")).toMatch(/^:\d{13}\r\n$/);
    expect(await caller.ask("Q.UNLOCK job:7 1")).toBe(":1\r\n");
    expect(await caller.ask("Q.UNLOCK job:7 1")).toBe(":0\r\n");
    expect(await other.ask("Q.LOCK job:7 30000 OWNER web-2")).toBe(":2\r\n");
    expect(await caller.ask("Q.RENEW job:7 1 30000")).toBe(
      "-FENCED token 1 does not currently hold the lock job:7; nothing was changed\r\n",
    );
    expect(await caller.ask("Q.LOCKS MATCH job:* OWNER web-2")).toMatch(
      /^\*1\r\n\*7\r\n\$5\r\njob:7\r\n:2\r\n\$4\r\nheld\r\n:1\r\n\$5\r\nweb-2\r\n:\d+\r\n:\d+\r\n$/,
    );
  });

  test("clients get a lock in the order in which they asked, as soon as it is free", async () => {
    await caller.ask("Q.LOCK job:7 30000");
    other.lines("Q.LOCK job:7 30000 WAIT 20000", "PING");
    await waiting(1);
    const third = await connect();
    third.lines("Q.LOCK job:7 30000 WAIT 20000");
    await waiting(2);
    await caller.ask("Q.UNLOCK job:7 1");
    // The command behind it has waited, too.
    expect(await other.take(":2\r\n+PONG\r\n")).toBe(":2\r\n+PONG\r\n");
    await other.ask("Q.UNLOCK job:7 2");
    expect(await third.take(":3\r\n")).toBe(":3\r\n");
  });

  test("a client that goes away leaves the line, also with commands behind the lock", async () => {
    await caller.ask("Q.LOCK job:7 30000");
    other.lines("Q.LOCK job:7 30000 WAIT 20000", "PING");
    await waiting(1);
    other.destroy();
    await waiting(0);
  });

  test("the time in line ends with null", async () => {
    await caller.ask("Q.LOCK job:7 30000");
    expect(await other.ask("Q.LOCK job:7 30000 WAIT 30")).toBe("$-1\r\n");
  });

  test("a repeated request with an idempotency key has the same token, and the same place in line", async () => {
    await caller.ask("Q.LOCK job:7 30000");
    other.lines("Q.ONCE try-1 Q.LOCK job:7 30000 WAIT 20000");
    await waiting(1);
    other.destroy();
    const again = await connect();
    again.lines("Q.ONCE try-1 Q.LOCK job:7 30000 WAIT 20000");
    await waiting(1);
    await caller.ask("Q.UNLOCK job:7 1");
    expect(await again.take(":2\r\n")).toBe(":2\r\n");
    expect(await again.ask("Q.ONCE try-1 Q.LOCK job:7 30000 WAIT 20000")).toBe(":2\r\n");
    await caller.ask("Q.UNLOCK job:7 2");
    // It is a token that has lost its lock, so it is none.
    expect(await again.ask("Q.ONCE try-1 Q.LOCK job:7 30000 WAIT 20000")).toBe("$-1\r\n");
  });

  test("a fenced write is done only while the token holds the lock", async () => {
    await caller.ask("Q.LOCK job:7 30000");
    expect(await caller.ask("Q.FENCE job:7 1 INCR done")).toBe(":1\r\n");
    expect(await caller.ask("Q.FENCE job:7 1 GET done")).toBe("$1\r\n1\r\n");
    expect(await caller.ask("Q.FENCE job:7 1 SET done 5")).toBe("+OK\r\n");
    expect(await caller.ask("Q.FENCE job:7 1 MSET done 6 other 1")).toBe("+OK\r\n");
    expect(await caller.ask("Q.FENCE job:7 1 Q.HOLD cart 60000 ADD done -2")).toBe("*1\r\n:-2\r\n");
    expect(await caller.ask("Q.FENCE job:7 1 Q.TRANSACTION ADD done 1 ADD other 1")).toBe("*2\r\n:7\r\n:2\r\n");
    await caller.ask("Q.UNLOCK job:7 1");
    await other.ask("Q.LOCK job:7 30000");
    const refused = "-FENCED token 1 does not currently hold the lock job:7; nothing was changed\r\n";
    for (const command of [
      "Q.FENCE job:7 1 INCR done",
      "Q.FENCE job:7 1 MSET done 6 other 1",
      "Q.FENCE job:7 1 Q.HOLD cart:2 60000 ADD done -2",
      "Q.FENCE job:7 1 Q.TRANSACTION ADD done 1 ADD other 1",
      "Q.TRANSACTION IF job:7 LOCKED 1 ADD done 1",
      "Q.FENCE job:7 2 Q.FENCE job:7 1 INCR done",
    ]) {
      expect(await caller.ask(command), command).toBe(refused);
    }
    // Stored replies have only the code.
    expect(await caller.ask("Q.ONCE retry Q.FENCE job:7 1 INCR done")).toMatch(/^-FENCED /);
    expect(await caller.ask("MGET done other")).toBe("*2\r\n$1\r\n7\r\n$1\r\n2\r\n");
    expect(await other.ask("Q.FENCE job:7 2 INCR done")).toBe(":8\r\n");
  });

  test("the next holder repeats a request of the last one with its own token, and it is done once", async () => {
    const pay = (id: string, token: number): string => `Q.ONCE ${id} Q.FENCE job:7 ${token} DECRBY credit 5`;
    await caller.ask("Q.LOCK job:7 30000");
    expect(await caller.ask(pay("payment-17", 1))).toBe(":-5\r\n");
    await caller.ask("Q.UNLOCK job:7 1");
    await other.ask("Q.LOCK job:7 30000");
    expect(await other.ask(pay("payment-17", 2))).toBe(":-5\r\n");
    expect(await caller.ask(pay("payment-18", 1))).toMatch(/^-FENCED /);
    expect(await other.ask(pay("payment-18", 2))).toBe(":-10\r\n");
    expect(await caller.ask(pay("payment-18", 1))).toBe(":-10\r\n");
    expect(await other.ask("Q.ONCE payment-18 Q.FENCE job:7 2 DECRBY credit 6")).toMatch(/^-IDEMPOTENCYMISMATCH /);
    expect(await other.ask("GET credit")).toBe("$3\r\n-10\r\n");
    // A restored database has another lock.
    await other.ask("Q.LOCK job:8 30000");
    expect(await other.ask("Q.ONCE payment-18 Q.FENCE job:8 1 DECRBY credit 5")).toBe(":-10\r\n");
  });

  test("a fence is for commands on keys", async () => {
    await caller.ask("Q.LOCK job:7 30000");
    for (const command of ["flushall", "keys *", "script load x"]) {
      const [name] = command.split(" ");
      const refusal = `-ERR Q.FENCE cannot run '${name}', which takes no keys\r\n`;
      expect(await caller.ask(`Q.FENCE job:7 1 ${command}`)).toBe(refusal);
    }
  });

  test("idempotency keys of fenced commands follow the rule of the counter", async () => {
    await caller.ask("Q.LOCK job:7 30000");
    await caller.ask("Q.RULE SET stock: RETENTION 2h");
    const old = Date.now() - 3 * 3_600_000;
    expect(await caller.ask(`Q.ONCE a AT ${old} Q.FENCE job:7 1 INCR other`)).toBe(":1\r\n");
    expect(await caller.ask(`Q.ONCE b AT ${old} Q.FENCE job:7 1 INCR stock:a`)).toMatch(/^-IDEMPOTENCYEXPIRED /);
  });

  test("commands in commands in commands are refused, however many they are", async () => {
    await caller.ask("Q.LOCK job:7 30000");
    const fences = (count: number): string[] => Array.from({ length: count }, () => ["Q.FENCE", "job:7", "1"]).flat();
    // Inline commands are shorter.
    const ask = (words: readonly string[]): Promise<string> => {
      caller.send(Buffer.from(encodeCommand(words)).toString("latin1"));
      return caller.ask("PING").then((reply) => reply.replace("+PONG\r\n", ""));
    };
    expect(await ask([...fences(16), "INCR", "done"])).toBe(":1\r\n");
    const refusal = "-ERR a command can have at most 16 fences\r\n";
    expect(await ask([...fences(17), "INCR", "done"])).toBe(refusal);
    expect(await ask([...fences(16_000), "INCR", "done"])).toBe(refusal);
    const onces = Array.from({ length: 30_000 }, () => ["Q.ONCE", "a"]).flat();
    expect(await ask([...onces, "INCR", "done"])).toBe("-ERR Q.ONCE cannot run 'q.once'\r\n");
    expect(await ask(["COMMAND", "GETKEYS", ...onces])).toMatch(/^-ERR /);
    expect(await ask(["COMMAND", "GETKEYS", ...fences(2), "INCR", "done"])).toBe(
      "*3\r\n$5\r\njob:7\r\n$5\r\njob:7\r\n$4\r\ndone\r\n",
    );
    expect(await caller.ask("GET done")).toBe("$1\r\n1\r\n");
  });

  test("a fence around EXEC is one for the whole transaction", async () => {
    await caller.ask("Q.LOCK job:7 30000");
    const transaction = async (exec: string): Promise<string> => {
      caller.lines("MULTI", "INCR done", "INCR other", exec);
      const before = "+OK\r\n+QUEUED\r\n+QUEUED\r\n";
      return (await caller.ask("PING")).slice(before.length);
    };
    expect(await transaction("Q.FENCE job:7 1 EXEC")).toBe("*2\r\n:1\r\n:1\r\n+PONG\r\n");
    expect(await transaction("Q.ONCE sale Q.FENCE job:7 1 EXEC")).toBe("*2\r\n:2\r\n:2\r\n+PONG\r\n");
    expect(await transaction("Q.FENCE job:7 2 EXEC")).toMatch(/^-FENCED .*\r\n\+PONG\r\n$/);
    expect(await caller.ask("GET done")).toBe("$1\r\n2\r\n");
  });

  test("what makes no sense is refused with a reason", async () => {
    const refusals: readonly (readonly [string, string])[] = [
      ["Q.LOCK job:7 0", "ERR the lock lease must be at least 1 ms"],
      ["Q.LOCK job:7 100000000", "ERR the lock lease can be at most 86400000 ms (one day)"],
      ["Q.LOCK job:7 soon", "ERR the lock lease must be a number of milliseconds, such as 30000"],
      ["Q.LOCK job:7 9 PERMITS 0", "ERR a lock must have 1 to 10000 permits"],
      [
        "Q.LOCK job:7 9 SHARED PERMITS 2",
        "ERR expected WAIT, SHARED, PERMITS, OWNER or DELAY, each at most once, not PERMITS",
      ],
      ["Q.UNLOCK job:7 -1", "ERR the fencing token must be the positive integer that Q.LOCK returned"],
      ["Q.FENCE job:7 1 PING", "ERR Q.FENCE cannot run 'ping'"],
      ["Q.FENCE job:7 1 Q.LOCK a 9", "ERR Q.FENCE cannot run 'q.lock'"],
      ["Q.TRANSACTION Q.UNLOCK job:7 1", "ERR Q.UNLOCK is not allowed in a transaction; send it separately"],
    ];
    for (const [command, text] of refusals) expect(await caller.ask(command), command).toBe(`-${text}\r\n`);
  });
});

test("a waiter gets an answer with its token when the server closes", async () => {
  const opened = await openTestServer({ limits: { closeWaitMs: 60_000 } });
  port = opened.port;
  [caller, other] = [await connect(), await connect()];
  await caller.ask("Q.LOCK job 60000");
  const waiter = other.ask("Q.LOCK job 60000 WAIT 60000");
  await waiting(1);
  const [reply] = await Promise.all([waiter, opened.server.close()]);
  expect(reply).toMatch(/^-INDOUBT.*token 2 .*is stopping/);
});
