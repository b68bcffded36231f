/** Holds over the Redis protocol, in the order in which a shop uses them. */
import type { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { openShardedServer } from "@quipu/testkit/fixtures/sharded-server";
import { beforeEach, describe, expect, test } from "vitest";

let caller: RawClient;

const servers = [
  ["one shard", async () => await (await openTestServer()).client()],
  ["several shards", async () => (await openShardedServer()).client],
] as const;

describe.each(servers)("%s", (_, open) => {
  beforeEach(async () => {
    caller = await open();
    await caller.ask("SET stock:7 5");
    await caller.ask("Q.BOUND stock:7 MIN 0");
  });

  describe("an open hold", () => {
    test("leaves the value alone, and narrows what others can take", async () => {
      expect(await caller.ask("Q.HOLD cart:17:a 600000 ADD stock:7 -2 ADD coupons -1")).toBe("*2\r\n:-2\r\n:-1\r\n");
      expect(await caller.ask("GET stock:7")).toBe("$1\r\n5\r\n");
      expect(await caller.ask("Q.AVAILABLE stock:7")).toBe(":3\r\n");
      expect(await caller.ask("Q.AVAILABLE stock:7 coupons none")).toBe("*3\r\n:3\r\n:-1\r\n:0\r\n");
      expect(await caller.ask("DECRBY stock:7 4")).toMatch(
        /^-OUTOFBOUNDS stock:7 has 5, 2 of them held until \d\d:\d\d:\d\d UTC; key=stock:7&bound=min&available=3&holdEndMs=\d+\r\n$/,
      );
      for (const command of ["SET stock:7 1", "GETSET stock:7 1", "MSET stock:7 1", "INCREX stock:7 BYINT -4"]) {
        expect(await caller.ask(command), command).toMatch(/^-OUTOFBOUNDS stock:7 has 5, 2 of them held until /);
      }
      expect(await caller.ask("DECRBY stock:7 3")).toBe(":2\r\n");
    });

    test("is shown with its owner and its counters", async () => {
      await caller.ask("Q.HOLD cart:17:a 600000 OWNER web ADD stock:7 -2");
      await caller.ask("Q.HOLD cart:18:a 600000 OWNER ADD UPTO ADD stock:7 -9");
      const listed = /^\*1\r\n\*6\r\n\$9\r\ncart:17:a\r\n\$3\r\nweb\r\n:\d+\r\n:\d+\r\n\$7\r\nstock:7\r\n:-2\r\n$/;
      expect(await caller.ask("Q.HOLDS KEY stock:7 OWNER web OLDER 0")).toMatch(listed);
      expect(await caller.ask("Q.HOLDS COUNT 1")).toMatch(/^\*1\r\n/);
      expect(await caller.ask("Q.HOLDS OLDER 60000")).toBe("*0\r\n");
      const info = await caller.ask("Q.INFO stock:7");
      expect(info).toContain("held\r\n:5\r\n$9\r\navailable\r\n:0\r\n");
      expect(info).toContain("holds\r\n:2\r\n");
      expect(await caller.ask("Q.INFO none")).toBe("$-1\r\n");
    });

    test("keeps its counter from being deleted or renamed", async () => {
      await caller.ask("Q.HOLD cart:17:a 600000 ADD stock:7 -2");
      await caller.ask("SET other 1");
      for (const command of ["DEL other stock:7", "GETDEL stock:7", "RENAME stock:7 x", "RENAME other stock:7"]) {
        expect(await caller.ask(command), command).toBe(
          "-HELD stock:7 has 1 open hold; settle or release it first (Q.HOLDS KEY lists it); key=stock:7\r\n",
        );
      }
      expect(await caller.ask("EXPIRE stock:7 -1")).toBe(
        "-HELD stock:7 has 1 open hold; settle or release it first (Q.HOLDS KEY lists it); key=stock:7\r\n",
      );
      expect(await caller.ask("MGET other stock:7")).toBe("*2\r\n$1\r\n1\r\n$1\r\n5\r\n");
    });

    test("disturbs no WATCH, also if it creates the counter", async () => {
      await caller.ask("WATCH stock:7 new");
      await caller.ask("Q.HOLD cart:17:a 600000 ADD stock:7 -2 ADD new 1");
      await caller.ask("Q.EXTEND cart:17:a 700000");
      await caller.ask("Q.RELEASE cart:17:a");
      caller.lines("MULTI", "INCR stock:7", "EXEC");
      const expected = "+OK\r\n+QUEUED\r\n*1\r\n:6\r\n";
      expect(await caller.take(expected)).toBe(expected);
    });

    test("UPTO holds what is left", async () => {
      expect(await caller.ask("Q.HOLD a 1000 UPTO ADD stock:7 -9")).toBe("*1\r\n:-5\r\n");
      expect(await caller.ask("Q.HOLD b 1000 UPTO ADD stock:7 -9")).toMatch(
        /^-OUTOFBOUNDS stock:7 has 5, 5 of them held until /,
      );
    });
  });

  describe("the end of a hold", () => {
    test("settling books it, or a part of it", async () => {
      await caller.ask("Q.HOLD a 600000 ADD stock:7 -2");
      expect(await caller.ask("Q.SETTLE a")).toBe("*2\r\n$7\r\nSETTLED\r\n:3\r\n");
      await caller.ask("Q.HOLD b 600000 ADD stock:7 -3");
      expect(await caller.ask("Q.SETTLE b ADD stock:7 -1 ADD sold:7 1")).toBe("*3\r\n$7\r\nSETTLED\r\n:2\r\n:1\r\n");
      expect(await caller.ask("Q.AVAILABLE stock:7")).toBe(":2\r\n");
    });

    test("more than was held is refused if it is not available, and the hold stays", async () => {
      await caller.ask("Q.HOLD a 600000 ADD stock:7 -2");
      await caller.ask("Q.HOLD b 600000 ADD stock:7 -2");
      expect(await caller.ask("Q.SETTLE a ADD stock:7 -4")).toMatch(
        /^-OUTOFBOUNDS stock:7 has 5, 2 of them held until /,
      );
      expect(await caller.ask("Q.SETTLE a ADD stock:7 -3")).toBe("*2\r\n$7\r\nSETTLED\r\n:2\r\n");
    });

    test("an ended id says how it ended, and is never used again", async () => {
      await caller.ask("Q.HOLD a 600000 ADD stock:7 -2");
      expect(await caller.ask("Q.HOLD a 600000 ADD stock:7 -2")).toBe("*1\r\n:-2\r\n");
      expect(await caller.ask("Q.HOLD a 600000 ADD stock:7 -3")).toBe(
        "-IDEMPOTENCYMISMATCH the open hold a was created by a different request\r\n",
      );
      expect(await caller.ask("Q.RELEASE a")).toBe(":1\r\n");
      for (const command of ["Q.HOLD a 600000 ADD stock:7 -2", "Q.RELEASE a", "Q.SETTLE a", "Q.EXTEND a 5"]) {
        expect(await caller.ask(command), command).toBe("-HOLDENDED a was released; key=a&state=released\r\n");
      }
      expect(await caller.ask("Q.SETTLE b")).toMatch(/^-NOHOLD there is no hold b, /);
    });

    test("settling an expired hold takes it anew, and says so", async () => {
      await caller.ask("Q.HOLD a 1 ADD stock:7 -2");
      while (!(await caller.ask("Q.EXTEND a 1")).startsWith("-HOLDENDED a expired at "));
      // Another shard asks that of the id whether the hold has ended.
      while ((await caller.ask("Q.AVAILABLE stock:7")) !== ":5\r\n") await new Promise(setImmediate);
      expect(await caller.ask("Q.SETTLE a")).toBe("*2\r\n$4\r\nLATE\r\n:3\r\n");
    });

    test("an expired hold that is released cannot be settled late any more", async () => {
      await caller.ask("Q.HOLD a 1 ADD stock:7 -2");
      while (!(await caller.ask("Q.EXTEND a 1")).startsWith("-HOLDENDED a expired at "));
      while ((await caller.ask("Q.AVAILABLE stock:7")) !== ":5\r\n") await new Promise(setImmediate);
      expect(await caller.ask("Q.RELEASE a")).toBe(":0\r\n");
      for (const command of ["Q.SETTLE a", "Q.RELEASE a"]) {
        expect(await caller.ask(command), command).toBe("-HOLDENDED a was released; key=a&state=released\r\n");
      }
      expect(await caller.ask("GET stock:7")).toBe("$1\r\n5\r\n");
    });

    test("a counter that has gone and come back has no part in it", async () => {
      await caller.ask("Q.HOLD a 600000 ADD stock:7 -2 ADD tickets -1");
      await caller.ask("FLUSHALL");
      await caller.ask("SET stock:7 9");
      expect(await caller.ask("Q.AVAILABLE stock:7")).toBe(":9\r\n");
      expect(await caller.ask("Q.HOLD a 600000 ADD stock:7 -2 ADD tickets -1")).toMatch(
        /^-HOLDENDED a no longer holds (stock:7|tickets), which was deleted or has expired; /,
      );
      expect(await caller.ask("Q.SETTLE a")).toMatch(/SETTLED[^]*stock:7\r\n:-2\r\n\$-1\r\n/);
      expect(await caller.ask("GET stock:7")).toBe("$1\r\n9\r\n");
    });
  });

  test("Q.ONCE repeats the reply of a settled hold", async () => {
    await caller.ask("Q.HOLD a 600000 ADD stock:7 -2");
    for (let attempt = 0; attempt < 2; attempt++) {
      expect(await caller.ask("Q.ONCE k Q.SETTLE a")).toBe("*2\r\n$7\r\nSETTLED\r\n:3\r\n");
    }
  });

  test.each([
    ["Q.HOLD a 1000", "wrong number of arguments"],
    ["Q.HOLD a 1000 OWNER x UPTO ADD", "ADD needs a key and an increment"],
    ["Q.HOLD a 1000 ADD stock:7 0", "a hold amount cannot be 0"],
    ["Q.HOLD a 0 ADD stock:7 -1", "at least one millisecond"],
    ["Q.HOLD a 99999999999999 ADD stock:7 -1", "at most 366 days"],
    ["Q.HOLD a 1000 ADD stock:7 -1 ADD stock:7 -1", "can include each counter only once"],
    ["Q.HOLD a 1000 ADD stock:7 x", "not an integer"],
    ["Q.HOLDS KEY", "syntax error"],
  ])("%s is refused and changes nothing", async (command, text) => {
    expect(await caller.ask(command)).toMatch(new RegExp(`^-ERR .*${text}`));
    expect(await caller.ask("Q.HOLDS")).toBe("*0\r\n");
    expect(await caller.ask("DBSIZE")).toBe(":1\r\n");
  });

  test("COMMAND GETKEYS finds the id and the counters", async () => {
    const keys = await caller.ask("COMMAND GETKEYS Q.HOLD a 1000 OWNER ADD UPTO ADD b -1 ADD c -1");
    expect(keys).toBe("*3\r\n$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n");
    expect(await caller.ask("COMMAND GETKEYS Q.SETTLE a")).toBe("*1\r\n$1\r\na\r\n");
  });
});
