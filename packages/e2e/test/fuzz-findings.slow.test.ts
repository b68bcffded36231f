/** Shrunk scenarios in which the fuzzer has found a bug. They run with all its checks. */
import { describe, expect, test } from "vitest";
import { MemoryNode } from "./fuzz/memory-node.ts";
import { shown } from "./fuzz/reply.ts";
import { plain, type Request, type Step } from "./fuzz/request.ts";
import { runScenario } from "./fuzz/run.ts";
import { session, startMs } from "./fuzz/values.ts";

const sendRequests = (...requests: readonly Request[]): Step => ({ type: "send", client: "admin", requests });

/** Sends the lines as one pipeline. */
function send(...lines: readonly string[]): Step {
  return sendRequests(...lines.map((line) => plain(...line.split(" "))));
}

const sleep = (ms: number): Step => ({ type: "sleep", ms });

function multi(...lines: readonly string[]): Step {
  const parts = lines.map((line) => plain(...line.split(" ")));
  return sendRequests({ type: "multi", parts });
}

const asFullShop = (step: Step): Step => (step.type === "send" ? { ...step, client: "full-shop" } : step);

const refusedOnce: Request = {
  type: "wrapper",
  words: ["Q.ONCE", "2"],
  inner: { type: "multi", parts: [plain("Q.RELEASE", "cart2")] },
};

const fencedOnce: Request = {
  type: "wrapper",
  words: ["Q.ONCE", "3"],
  inner: { type: "wrapper", words: ["Q.FENCE", "f", "1"], inner: plain("INCR", "b") },
};

const failingScriptOnce: Request = {
  type: "wrapper",
  words: ["Q.ONCE", "4"],
  inner: plain("EVAL", "redis.call('HLEN', KEYS[1]) redis.call('RENAME', KEYS[2], KEYS[1])", "2", "c", "b"),
};

// Of four shards, `b` and `f` are on the first, `c` on the second, `d` on the third, and `a` and `e` on the last.
test.each([
  ...["Q.ERASE a{t}", "Q.NEWPERIOD a{t} p1", "Q.PERIOD a{t} EVERY day", "Q.CUSTOMER a{t}"].map((line) => ({
    name: `${line} is in transactions and pipelines with keys on other shards`,
    steps: [
      send("Q.RULE SET a EVERY month KEEP 2", "Q.LOCK b 60000", "Q.HOLD {t}job 60000 ADD b 1 ADD c 1"),
      multi(line, "INCR b", "INCR c"),
      multi(line, "Q.SETTLE {t}job"),
      multi("INCR a{t}x", line, "INCR a{t}y"),
      ...["b", "c"].map((key) =>
        sendRequests({ type: "wrapper", words: ["Q.FENCE", key, "1"], inner: plain(...line.split(" ")) }),
      ),
      send("MGET b c", "MGET a{t}x d", line, "MGET b a{t}x"),
      send("Q.HOLD e 60000 ADD a{t}z 2 ADD c 1", "Q.SETTLE e", line, "Q.WINDOWS a{t}z"),
      sendRequests(
        plain("EVAL", "redis.call('INCR', KEYS[1]) redis.call('INCR', KEYS[2])", "2", "c", "a{t}w"),
        plain(...line.split(" ")),
        plain("INCR", "a{t}v"),
      ),
    ],
  })),
  ...["5", "9223372036854775807"].map((amount) => ({
    name: `an addition of ${amount} follows the release of a hold that has kept an ended grant`,
    steps: [
      send(`Q.GRANT a trial 100 EXPIRES ${startMs + 3_000}`, "Q.HOLD e 600000 ADD a -100"),
      sleep(4_000),
      multi("Q.RELEASE e", `INCRBY a ${amount}`, "INCR b"),
    ],
  })),
  {
    name: "a script over shards that only reads leaves a held, ended grant alone",
    steps: [
      send(`Q.GRANT a trial 10 EXPIRES ${startMs + 3_000}`, "Q.HOLD e 600000 ADD a -4"),
      sleep(4_000),
      send("Q.GRANT a paid 10", "DECRBY a 6"),
      sendRequests({
        ...{ type: "script", name: "EVAL", call: "call" },
        ...{ parts: [plain("GET", "a"), plain("GET", "b")], ending: "return r" },
      }),
    ],
  },
  {
    name: "both values of a key that MSET names twice are checked against its old value",
    steps: [send("SET c -5", "Q.BOUND c MIN 0", "MSET c 10 c -1 b 1", "MGET c b")],
  },
  {
    name: "if MSET names a key twice and two keys are refused, the error is that of the key that it names first",
    steps: [send("MSET b 1 c 1", "Q.BOUND b MIN 0", "Q.BOUND c MIN 0", "MSET c 2 b text c -1")],
  },
  {
    name: "a hold on one shard that is repeated in a transaction over shards holds nothing more",
    steps: [
      send("MSET a 3 e 5", "Q.HOLD a 60000 ADD e -2 ADD a -1"),
      multi("Q.HOLD a 60000 ADD e -2 ADD a -1", "INCR b"),
      send("Q.AVAILABLE e", "Q.SETTLE a", "Q.AVAILABLE e"),
    ],
  },
  {
    name: "holds that have expired are settled and released after a split has taken their counters away",
    steps: [
      send("MSET a 3 e 5", "Q.HOLD a 100 ADD e -2 ADD a -1 ADD {e}new 1", "Q.HOLD {a}2 100 ADD e -1"),
      sleep(1_000),
      { type: "split", key: "a" } as const,
      send("Q.SETTLE a", "Q.SETTLE a", "Q.RELEASE {a}2", "Q.SETTLE {a}2", "MGET a e {e}new"),
    ],
  },
  {
    name: "a hold of missing keys that is repeated in a transaction over shards holds nothing more",
    steps: [send("Q.HOLD a 60000 ADD e 2 ADD a 1"), multi("Q.HOLD a 60000 ADD e 2 ADD a 1", "INCR b")],
  },
  {
    name: "a repeated hold whose counters are gone names the same one, on one shard and on several",
    steps: [
      send("MSET a 3 e 5", "Q.HOLD a 60000 ADD e -2 ADD a -1", "FLUSHDB"),
      multi("Q.HOLD a 60000 ADD e -2 ADD a -1", "INCR b"),
    ],
  },
  {
    name: "a hold from a transaction over shards that is repeated alone gets its whole reply",
    steps: [multi("Q.HOLD a 60000 ADD e -2 ADD a -1", "INCR b"), send("Q.HOLD a 60000 ADD e -2 ADD a -1")],
  },
  {
    name: "a stale read does not divide a script whose keys are on two shards",
    steps: [
      send("Q.READMODE STALE"),
      sendRequests({
        type: "script",
        name: "EVAL_RO",
        call: "call",
        parts: [plain("GET", "a"), plain("GET", "b")],
        ending: "return r",
      }),
    ],
  },
  {
    name: "a hold reports a lack of room only if nothing else is wrong",
    steps: [send("SET a{b} 1.5"), asFullShop(send("Q.HOLD a 500 ADD a -1 ADD a{b} -1"))],
  },
  {
    name: "Q.SETTLE keeps its order with commands on the counters of its hold",
    steps: [send("Q.HOLD a 60000 ADD b -5"), send("Q.SETTLE a", "GETDEL b")],
  },
  {
    name: "Q.RELEASE does so too, also in the pipeline that makes the hold",
    steps: [send("Q.HOLD a 60000 ADD b -5", "Q.RELEASE a", "GETDEL b")],
  },
  {
    name: "Q.SETTLE under Q.ONCE does so too",
    steps: [send("Q.HOLD a 60000 ADD b -5"), send("Q.ONCE 1 Q.SETTLE a", "GETDEL b")],
  },
  {
    name: "Q.SETTLE of a hold on one shard does not overtake a transaction on its counter",
    steps: [send("Q.HOLD f 60000 ADD b -5"), send("MSET a 1 b 7", "Q.SETTLE f", "GET b")],
  },
  {
    name: "a hold expires while a pipeline waits for a lock",
    steps: [send("Q.HOLD a 1050 ADD b -5", "Q.LOCK job 50"), send("Q.LOCK job 50 WAIT 5000", "Q.AVAILABLE b")],
  },
  {
    name: "the replies of EXEC are paired with their commands after a WATCH in the MULTI",
    steps: [send("INCR a", "INCR b"), multi("WATCH a", "Q.INFO b")],
  },
  {
    name: "all counters of a hold learn of Q.EXTEND",
    steps: [
      send("Q.BOUND b MAX 5", "Q.HOLD a 60000 ADD b 5"),
      send("Q.EXTEND a 600000", "INCR b", "Q.HOLDS KEY b"),
      multi("Q.EXTEND a 700000", "INCR b"),
      send("Q.ONCE 1 Q.EXTEND a 800000", "Q.HOLDS KEY b"),
    ],
  },
  {
    name: "a hold that another shard refuses leaves no time in the errors of its counters",
    steps: [
      send("Q.RULE SET  MIN 0 MAX 5"),
      send("Q.HOLD d 3000 ADD b 4", "Q.HOLD e 60000 ADD b 1 ADD c -1", "INCRBY b 3"),
    ],
  },
  {
    name: "the id of a hold is free an hour after its end, also if the node was paused then",
    steps: [send("Q.HOLD a 500 ADD b 1"), sleep(70_000), sleep(3_540_000), send("Q.HOLD a 500 ADD b 1")],
  },
  {
    name: "it is free at once if the pause took longer than that",
    steps: [send("Q.HOLD a 500 ADD b 1"), sleep(4_000_000), send("Q.HOLD a 500 ADD b 1")],
  },
  {
    name: "of several counters that refuse a hold, the same one gives the error",
    steps: [send("Q.RULE SET  MIN 0"), send("Q.HOLD a 60000 ADD b -1 ADD a -1")],
  },
  {
    name: "of several counters that refuse Q.SETTLE, too",
    steps: [
      send("Q.RULE SET  MIN 0"),
      send("Q.HOLD a 60000 ADD b 1 ADD c 1"),
      send("Q.SETTLE a ADD d -1 ADD c -1 ADD b -1"),
    ],
  },
  {
    name: "MSETNX with a key that exists and a key under ONLYUP",
    steps: [send("SET a 1", "Q.RULE SET b ONLYUP"), send("MSETNX a 1 b 1", "MSETNX c 1 b 1")],
  },
  {
    name: "the error of a new rule has the same examples",
    steps: [send("MSET g x a x b x c x d x e x f x"), send("Q.RULE SET  MAX 100")],
  },
  {
    name: "Q.HOLDS has the same order of holds and of counters",
    steps: [
      send("Q.HOLD e 60000 ADD a 1 ADD b 1 ADD c 1", "Q.HOLD c 60000 ADD b 1", "Q.HOLD d 60000 ADD d 1"),
      send("Q.HOLDS"),
    ],
  },
  {
    name: "Q.HOLDS COUNT counts holds, and not their parts",
    steps: [send("Q.HOLD e 60000 ADD b 1 ADD f 1", "Q.HOLD a 60000 ADD f 1 ADD b 1"), send("Q.HOLDS COUNT 1")],
  },
  {
    name: "Q.HOLDS KEY of a hold with counters on several shards",
    steps: [send("Q.HOLD e 60000 ADD b 1 ADD c 1"), send("Q.HOLDS KEY b")],
  },
  {
    name: "the first refusal under Q.ONCE has its details",
    steps: [send("Q.ONCE 1 Q.SETTLE a"), send("Q.ONCE 1 Q.SETTLE a"), send("Q.ONCE 2 Q.FENCE a 5 INCR b")],
  },
  {
    name: "under Q.ONCE, a MULTI whose commands have all failed is forgotten after a minute",
    steps: [send("MULTI", "Q.SETTLE a", "Q.ONCE 1 EXEC"), sleep(70_000), send("MULTI", "Q.SETTLE a", "Q.ONCE 1 EXEC")],
  },
  ...["MSETNX a 1 b 1", "RENAMENX a b"].map((line) => ({
    name: `so is the 0 of ${line}`,
    steps: [send("MSET a 1 b 1"), send(`Q.ONCE 1 ${line}`), sleep(70_000), send("DEL a b"), send(`Q.ONCE 1 ${line}`)],
  })),
  {
    name: "a batch takes a hold only if its counters are in the slot of its id",
    steps: [
      send("Q.HOLD cart 60000 ADD a 1 ADD b 1", "Q.HOLD {a}cart 60000 ADD a 1"),
      ...["Q.EXTEND cart 70000", "Q.SETTLE cart", "Q.RELEASE cart", "Q.SETTLE {a}cart"].map((words, at): Step => ({
        type: "send",
        client: "admin",
        requests: [
          { type: "list", words: ["Q.BATCH", session, `${at + 1}`, "1"], parts: [plain(...words.split(" "))] },
        ],
      })),
    ],
  },
  {
    name: "a second Q.SETTLE in a MULTI, after a first one that a counter on another shard refuses",
    steps: [send("Q.HOLD cart2 60000 ADD a 5"), multi("Q.BOUND c MAX 3", "Q.SETTLE cart2 ADD c 4", "Q.SETTLE cart2")],
  },
  {
    name: "a Q.SETTLE under Q.ONCE is repeated when its hold is forgotten",
    steps: [
      send("Q.HOLD cart2 80000000 ADD b 2", "Q.ONCE 9 Q.SETTLE cart2 ADD b 10"),
      sleep(4_000_000),
      send("Q.ONCE 9 Q.SETTLE cart2 ADD b 10"),
    ],
  },
  {
    name: "a refused MULTI under Q.ONCE is forgotten early, also if its repetition has stored the reply",
    steps: [sendRequests(refusedOnce, refusedOnce), sleep(70_000), sendRequests(refusedOnce)],
  },
  {
    name: "a refused MULTI under Q.ONCE is forgotten early, also if its node dies right after the reply",
    steps: [
      sendRequests(refusedOnce),
      { type: "restart", hasCheckpoint: true } as const,
      sleep(70_000),
      sendRequests(refusedOnce),
    ],
  },
  {
    name: "a fenced request that a dead coordinator has executed gets its reply",
    steps: [
      send("Q.LOCK f 80000000"),
      sendRequests({ type: "multi", parts: [plain("INCR", "c"), plain("INCR", "a")] }, fencedOnce),
      { type: "restart", hasCheckpoint: true } as const,
      sendRequests(fencedOnce),
    ],
  },
  {
    name: "a large transaction that is refused does not wait for its own abort",
    steps: [
      sendRequests({
        ...refusedOnce,
        inner: {
          type: "multi",
          parts: Array.from({ length: 1_200 }, (_, at) => plain("Q.RELEASE", "abc"[at % 3] ?? "")),
        },
      }),
    ],
  },
  {
    name: "a user at its limits gets the same errors for a hold over shards",
    steps: [
      send("SET {t}b text"),
      { type: "split", key: "{t}b" } as const,
      asFullShop(send("Q.HOLD a 500 ADD {t}b 5", "Q.HOLD cart2 500 ADD {t}b 5")),
      asFullShop(multi("Q.HOLD cart1 500 ADD {t}a 2", "Q.HOLD a 500 ADD {t}a 2")),
    ],
  },
  {
    name: "a user at its limits renames keys in a script over shards",
    steps: [
      send("HINCRBY {t}z f -1"),
      { type: "split", key: "{t}z" } as const,
      asFullShop(sendRequests(plain("EVAL", "return redis.call('RENAME', KEYS[1], KEYS[2])", "2", "{t}z", "az"))),
    ],
  },
  {
    name: "a MULTI of commands on whole databases",
    steps: [
      send("MSET a 1 b 1"),
      multi("DBSIZE", "SCAN 0 MATCH a", "FLUSHDB", "DBSIZE", "SCRIPT FLUSH", "SCRIPT LOAD return"),
    ],
  },
  {
    name: "a MULTI that begins and ends with reads of whole databases",
    steps: [multi("DBSIZE", "INCR a", "INCR b", "KEYS b", "DBSIZE"), send("WATCH a", "INCR a"), multi("DBSIZE")],
  },
  {
    name: "what several shards cannot do with whole databases, one shard refuses too",
    steps: [
      multi("INCR a", "DBSIZE", "INCR a"),
      multi("INCR a", "FLUSHALL"),
      send("WATCH a"),
      multi("SCRIPT FLUSH"),
      send("Q.ONCE 1 DBSIZE", "Q.ONCE 2 SCRIPT LOAD return", "MULTI", "FLUSHDB", "Q.ONCE 3 EXEC"),
    ],
  },
  ...[[], ["Q.ONCE", "1"]].flatMap((words) =>
    ["return r", "return redis.error_reply('RETURNED no')"].map((ending) => {
      const parts = [plain("GET", "a"), plain("GET", "b"), plain("PUBLISH", "news", "1")];
      const inner: Request = { type: "script", name: "EVAL", call: "call", parts, ending };
      const step = sendRequests(words.length === 0 ? inner : { type: "wrapper", words, inner });
      return { name: `a script that changes no key publishes: ${[...words, ending].join(" ")}`, steps: [step, step] };
    }),
  ),
  {
    name: "a MULTI may be rejected whole if an endless script leaves no steps to a script over shards",
    steps: [
      sendRequests({
        type: "multi",
        parts: [
          { type: "script", name: "EVAL", call: "call", parts: [], ending: "while true do end" },
          { type: "script", name: "EVAL", call: "call", parts: [plain("UNLINK", "as", "g")], ending: "return r" },
        ],
      }),
    ],
  },
  {
    name: "after a restart, a failed script over shards is forgotten too",
    steps: [
      sendRequests(failingScriptOnce, plain("SET", "c", "0")),
      { type: "restart", hasCheckpoint: false } as const,
      sleep(4_000_000),
      sendRequests(failingScriptOnce),
    ],
  },
])("$name", async ({ steps }) => {
  const failed = await runScenario({ shards: 4, isForRedis: false, steps }, { hasEnding: false });
  expect(failed?.failure).toBeUndefined();
});

test.each([
  ...["Q.NEWPERIOD a{t} p", "Q.PERIOD a{t} EVERY 45s", "Q.RULE SET a EVERY 45s KEEP 2", "Q.RULE DEL a"],
  ...["Q.SETTLE {t}job", "Q.RELEASE {t}job", "Q.SETTLE other", "Q.RELEASE other", "INCR a{t}x", "FLUSHDB"],
])("a held window meets a backlog and %s", async (line) => {
  // The window closes in the pause, or has closed before it.
  for (const beforeMs of [0, 40_000]) {
    const steps = [
      send("Q.RULE SET a EVERY 30s KEEP 20", "Q.HOLD {t}job 80000000 ADD a{t}x 4", "Q.HOLD other 80000000 ADD a{t}y 4"),
      send("INCR a{t}x", "INCR a{t}y"),
      sleep(beforeMs),
      send(...Array.from({ length: 8 }, (_, at) => `SET {b}${at} 1 PX 400`)),
      { ...send(line), pauseMs: 100_000 },
    ];
    const scenario = { shards: 4, isForRedis: false, limits: { expiriesPerRecordMax: 1 }, steps };
    expect((await runScenario(scenario, { hasEnding: false }))?.failure).toBeUndefined();
  }
});

test.each([send("DBSIZE"), multi("DBSIZE", "INCR a")])(
  "DBSIZE may count expired keys that one shard removes later than several (%#)",
  async (count) => {
    const steps = [send("SET a 1 PX 400", "SET c 1 PX 400", "SET d 1 PX 400"), { ...count, pauseMs: 60_000 }];
    const scenario = { shards: 4, isForRedis: false, limits: { expiriesPerRecordMax: 1 }, steps };
    expect((await runScenario(scenario, { hasEnding: false }))?.failure).toBeUndefined();
  },
);

test.each([
  ["'SADD', KEYS[1], 'a', 'b', 'c'", "set"],
  ["'HGETALL', KEYS[1]", "hash"],
])("a script that meets a collection's limit leaves the steps to later commands: %s", async (call, key) => {
  const script = plain("EVAL", `return redis.pcall(${call})`, "2", key, "c");
  const requests = [{ type: "multi", parts: [script, plain("HVALS", "b")] }] as const;
  const steps = [send("HSET hash a 1 b 2"), { type: "send", client: "admin", requests } as const];
  const scenario = { shards: 4, isForRedis: false, limits: { membersMax: 2, hashFieldsReadMax: 1 }, steps };
  expect((await runScenario(scenario, { hasEnding: false }))?.failure).toBeUndefined();
});

describe.each([31_000, 100_000])("after a pause of %d ms", (pauseMs) => {
  test.each(["Q.WINDOWS a{t}x", "Q.CUSTOMER {t}", "Q.ERASE a{t}"])("a backlog doesn't change %s", async (line) => {
    const steps = [
      send("Q.RULE SET a EVERY 30s KEEP 2", "INCR a{t}x"),
      send(...Array.from({ length: 24 }, (_, at) => `SET {b}${at} 1 PX 400`)),
      { ...send(line), pauseMs },
    ];
    const scenario = { shards: 4, isForRedis: false, limits: { expiriesPerRecordMax: 1 }, steps };
    expect((await runScenario(scenario, { hasEnding: false }))?.failure).toBeUndefined();
  });
});

test.each(["Q.CUSTOMER {t}", "Q.WINDOWS a{t}x", "Q.WINDOWSCAN 0 MATCH a* COUNT 100", "Q.INFO a{t}x"])(
  "%s shows the current period even if nothing was written in it",
  async (line) => {
    const node = await startNode(1);
    const ask = async (text: string): Promise<string> =>
      (await node.send("admin", [text.split(" ")]))?.map(shown).join() ?? "no reply";
    await ask("Q.RULE SET a EVERY minute KEEP 3");
    await node.sleepUntil(node.nowMs + 180_000);
    for (const each of ["Q.PERIOD a{t} EVERY minute", "INCR a{t}x"]) await ask(each);
    for (const ms of [65_000, 60_000]) await node.sleepUntil(node.nowMs + ms);
    const whileIdle = await ask(line);
    await ask("INCR b");
    expect(whileIdle).toMatch(/\d{13}/);
    expect(whileIdle).toBe(await ask(line));
  },
);

async function startNode(shards: number): Promise<MemoryNode> {
  const node = new MemoryNode({
    shards,
    nowMs: startMs,
    requestBytesMax: 3 * 1024 * 1024,
    thrown: [],
    failpoint: undefined,
  });
  await node.start();
  return node;
}

/** Starts a node. Returns a function that sends lines to it, and resolves to the last reply. */
async function startShards(shards: number): Promise<(lines: readonly string[][]) => Promise<string>> {
  const node = await startNode(shards);
  return async (lines) => (await node.send("admin", lines))?.map(shown).at(-1) ?? "no reply";
}

const times = (count: number, line: (at: number) => string[]): string[][] =>
  Array.from({ length: count }, (_, at) => line(at));

describe.each([1, 4])("with %i shards", (shards) => {
  test.each([
    { what: "changes", fits: 67, line: (at: number) => ["APPEND", `{a}${at}`, "x"] },
    { what: "renames", fits: 12, line: (at: number) => ["RENAME", `{a}${at}`, `{c}${at}`] },
    {
      what: "gives scripts",
      fits: 6,
      line: (at: number) => ["EVAL", "redis.call('APPEND', KEYS[1], 'x')", "2", `{a}${at}`, "c"],
    },
  ])("a transaction over slots that $what too many bytes is refused whole", async ({ fits, line }) => {
    const lastReply = await startShards(shards);
    for (const set of times(fits + 1, (at) => ["SET", `{a}${at}`, "x".repeat(250_000)])) await lastReply([set]);
    const run = (count: number) => lastReply([["MULTI"], ["INCR", "b"], ...times(count, line), ["EXEC"]]);
    expect(await run(fits + 1)).toMatch(/^-.*(is longer than the limit|bytes in the log)/);
    expect(await lastReply([["STRLEN", "{a}0"]])).toBe("250000");
    await run(fits);
    expect(await lastReply([["INCR", "b"]])).toBe("2");
  });

  test("a transaction in one slot may change and rename more", async () => {
    const lastReply = await startShards(shards);
    for (const set of times(70, (at) => ["SET", `{a}${at}`, "x".repeat(250_000)])) await lastReply([set]);
    await lastReply([["MULTI"], ...times(70, (at) => ["RENAME", `{a}${at}`, `{a}new${at}`]), ["EXEC"]]);
    expect(await lastReply([["EXISTS", "{a}new69"]])).toBe("1");
  });
});

test.each([1, 4])("with %i shards, a transaction whose holds have too many parts is refused whole", async (shards) => {
  const lastReply = await startShards(shards);
  const amounts = Array.from({ length: 128 }, (_, at) => ["ADD", `k${at}`, "1"]).flat();
  const ids = Array.from({ length: 9 }, (_, at) => `hold${at}`);
  const holds = ids.map((id) => ["Q.HOLD", id, "60000", ...amounts]);
  for (const commands of [holds, ids.map((id) => ["Q.SETTLE", id])]) {
    expect(await lastReply([["MULTI"], ["INCR", "b"], ...commands, ["EXEC"]])).toMatch(/at most 1024 counters/);
    expect(await lastReply([["EXISTS", "b", "k1"]])).toBe("0");
    await lastReply(holds);
  }
});

test("a transaction whose steps run out between two parts of a command is refused, and not tried again", async () => {
  const lastReply = await startShards(4);
  // Both slots are on the shard of `a`. Each repetition reads the whole hold, which costs steps because it is large.
  const amounts = ["a", "e"].flatMap((tag) => ["ADD", `{${tag}}`.padEnd(40_000, "x"), "1"]);
  const hold = ["Q.HOLD", "a", "60000", ...amounts];
  await lastReply([hold]);
  const burn = ["EVAL", "for i = 1, 1971000 do end", "1", "a"];
  expect(await lastReply([["MULTI"], burn, hold, ["INCR", "b"], ["EXEC"]])).toMatch(/^-ERR.*too many steps/);
  expect(await lastReply([["EXISTS", "b"]])).toBe("0");
});

test.each([1, 4])("RENAME checks both keys for ONLYUP before it looks for grants (%i shards)", async (shards) => {
  const lastReply = await startShards(shards);
  await lastReply([`Q.GRANT a trial 5 EXPIRES ${startMs + 60_000}`.split(" "), ["Q.RULE", "SET", "b", "ONLYUP"]]);
  expect(await lastReply([["RENAME", "a", "c"]])).toMatch(/^-WRONGTYPE/);
  expect(await lastReply([["RENAME", "missing", "a"]])).toMatch(/^-WRONGTYPE/);
  expect(await lastReply([["RENAME", "a", "b"]])).toMatch(/^-ONLYUP/);
  expect(await lastReply([["RENAME", "b", "a"]])).toMatch(/^-ONLYUP/);
});

describe.each([1, 4])("a hold that has expired while the server was down (%i shards)", (shards) => {
  test.each([
    { lines: ["Q.RELEASE b"], reply: "0" },
    { lines: ["MULTI", "INCR d", "Q.RELEASE b", "EXEC"], reply: "[1, 0]" },
    // The amount counts for the present window, because the hold has not outlasted the one that admitted it.
    { lines: ["Q.ONCE 1 Q.SETTLE b"], reply: '["LATE", 3, 9]' },
    { lines: ["MULTI", "INCR d", "Q.SETTLE b", "EXEC"], reply: '[1, ["LATE", 3, 9]]' },
  ])("has expired in all its parts: $reply", async ({ lines, reply }) => {
    const node = await startNode(shards);
    const lastReply = async (...all: readonly string[]): Promise<string | undefined> =>
      (
        await node.send(
          "admin",
          all.map((line) => line.split(" ")),
        )
      )
        ?.map(shown)
        .at(-1);
    await lastReply("Q.RULE SET a MAX 5 EVERY hour", "SET c 10", "Q.HOLD b 60000 ADD a 3 ADD c -1");
    await node.start(3_600_000);
    expect(await lastReply(...lines)).toBe(reply);
    expect(await lastReply("Q.HOLDS")).toBe("[]");
  });
});

test.each([1, 4])("a release finds that its hold has expired since the last record (%i shards)", async (shards) => {
  const node = await startNode(shards);
  await node.send("admin", ["Q.HOLD b 60000 ADD a 3 ADD c -1".split(" ")]);
  node.pause(61_000);
  expect((await node.send("admin", [["Q.RELEASE", "b"]]))?.map(shown)).toEqual(["0"]);
});

test("amounts in the slot of their hold's id do not count as parts", async () => {
  const lastReply = await startShards(4);
  const amounts = Array.from({ length: 128 }, (_, at) => ["ADD", `{a}${at}`, "1"]).flat();
  const ids = Array.from({ length: 9 }, (_, at) => `{a}hold${at}`);
  await lastReply(ids.map((id) => ["Q.HOLD", id, "60000", ...amounts]));
  await lastReply([["MULTI"], ["INCR", "b"], ...ids.map((id) => ["Q.SETTLE", id, ...amounts]), ["EXEC"]]);
  expect(await lastReply([["INCR", "{a}0"]])).toBe("10");
});

test.each([1, 4])(
  "a hash that is too large for RENAME fails only that command of a MULTI (%i shards)",
  async (shards) => {
    const lastReply = await startShards(shards);
    await lastReply([["HSET", "a", "f", "v".repeat(2 ** 20)]]);
    const transaction = [
      ["MULTI"],
      ["RENAME", "a", "b"],
      ["RENAMENX", "a", "e"],
      ["INCR", "c"],
      ["Q.ONCE", "1", "EXEC"],
    ];
    for (let sent = 0; sent < 2; sent++)
      expect(await lastReply(transaction)).toMatch(/^\[-ERR RENAME can move.*, -ERR RENAME can move.*, 1\]$/);
    expect(await lastReply([["KEYS", "[abe]"]])).toBe('["a"]');
  },
);

test.each([1, 4])("scripts that change no key get different times (%i shards)", async (shards) => {
  const lastReply = await startShards(shards);
  const call = [["EVAL", "return redis.call('TIME')", "2", "a", "b"]];
  expect(await lastReply(call)).not.toBe(await lastReply(call));
});

test.each([1, 4])("a script can catch the error for a member that is too long (%i shards)", async (shards) => {
  const lastReply = await startShards(shards);
  const source = "return {redis.pcall('SADD', KEYS[1], 'short', ARGV[1]), redis.call('SCARD', KEYS[1])}";
  expect(await lastReply([["EVAL", source, "2", "a", "b", "m".repeat(20_000)]])).toMatch(
    /^\[-ERR a member can be at most.*, 0\]$/,
  );
});

describe.each([1, 4])("a script that replies with an error, repeated after two minutes (%i shards)", (shards) => {
  test.each([
    ["redis.call('INCR', KEYS[1]) return redis.error_reply(text)", "first"],
    ["redis.call('PUBLISH', 'news', 1) return redis.error_reply(text)", "first"],
    ["redis.call('DEL', KEYS[1]) return redis.error_reply(text)", "first"],
    ["redis.call('SET', KEYS[2], 1, 'NX') return redis.error_reply(text)", "second"],
    ["redis.pcall('INCR', KEYS[2]) return redis.error_reply(text)", "second"],
    ["redis.call('INCR', KEYS[1]) error(text)", "second"],
    ["return redis.error_reply(text)", "second"],
  ])("%s gets the reply of the %s run", async (body, run) => {
    const node = await startNode(shards);
    const once = ["Q.ONCE", "1", "EVAL", `local text = redis.call('GET', KEYS[2]) ${body}`, "2", "a", "b"];
    await node.send("admin", [["SET", "b", "first"], once, ["SET", "b", "second"]]);
    for (const ms of [1_000, 120_000]) await node.sleepUntil(node.nowMs + ms);
    expect((await node.send("admin", [once]))?.map(shown)[0]).toContain(run);
  });
});

test.each([3, 100, 65_535])("HINCRBYFLOAT reports a bad increment of %i bytes before a bad value", async (length) => {
  const lastReply = await startShards(1);
  await lastReply([["HSET", "h", "f", "abc"]]);
  expect(await lastReply([["HINCRBYFLOAT", "h", "f", "a".repeat(length)]])).toBe("-ERR value is not a valid float");
  expect(await lastReply([["HINCRBYFLOAT", "h", "f", "1"]])).toBe("-ERR hash value is not a float");
});
