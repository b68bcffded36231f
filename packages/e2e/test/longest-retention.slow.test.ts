/** A request on several keys is remembered for the longest retention among them, whatever their slots and shards. */
import { describe, expect, test } from "vitest";
import { MemoryNode } from "./fuzz/memory-node.ts";
import { shown } from "./fuzz/reply.ts";
import { startMs } from "./fuzz/values.ts";

const dayMs = 86_400_000;
const manyReads = Array.from({ length: 70 }, (_, at) => `GET {b}${String(at).padEnd(1_000, "x")}`).join(" ");

// `b` has the lowest slot. Of four shards, it is on the first, and `a` on the last. Each request changes a key that begins with `a`.
const requests = {
  "two phases": "Q.ONCE 1 Q.TRANSACTION ADD a 1 ADD b 1",
  "three phases": "Q.ONCE 2 Q.TRANSACTION PROTOCOL 3PC ADD a 1 ADD b 1",
  "one slot": "Q.ONCE 3 Q.TRANSACTION ADD b 1 ADD a{b} 1",
  multi: "MULTI;INCR b;HINCRBY a{a} f 1;Q.ONCE 4 EXEC",
  script: "Q.ONCE 5 EVAL return(redis.call('INCR',KEYS[2])) 2 b a",
  settle: "Q.ONCE 6 Q.SETTLE {b}1 ADD a 1",
  "settle in full": "Q.ONCE 7 Q.SETTLE {b}2",
  "settle in multi": "MULTI;INCR c;Q.SETTLE {b}3;Q.ONCE 8 EXEC",
  "settle of one slot in multi": "MULTI;INCR c;Q.SETTLE {b}4;Q.ONCE 9 EXEC",
  "many keys": `Q.ONCE 10 Q.TRANSACTION ${manyReads} ADD a 1`,
};

describe.each([1, 4])("with %i shards", (shards) => {
  async function start(...lines: readonly string[]) {
    const node = new MemoryNode({ shards, nowMs: startMs, requestBytesMax: 200_000, thrown: [], failpoint: undefined });
    await node.start();
    const ask = async (text: string): Promise<string | undefined> =>
      (
        await node.send(
          "admin",
          text.split(";").map((line) => line.split(" ")),
        )
      )
        ?.map(shown)
        .at(-1);
    for (const line of lines) await ask(line);
    const pass = async (ms: number): Promise<void> => {
      // Coordinators store their replies first.
      for (const step of [1_000, ms, 1_000]) await node.sleepUntil(node.nowMs + step);
    };
    return { ask, pass };
  }

  test("a retry gets its first reply until the longest retention has passed", async () => {
    const holds = ["a", "a", "a", "a{b}"].map((key, at) => `Q.HOLD {b}${at + 1} 60000 ADD ${key} 1`);
    const { ask, pass } = await start("Q.RULE SET a RETENTION 7d", ...holds);
    const askAll = async (): Promise<Record<string, unknown>> => {
      const replies: Record<string, unknown> = {};
      for (const [name, text] of Object.entries(requests)) replies[name] = await ask(text);
      return replies;
    };
    const first = await askAll();
    await pass(2 * dayMs);
    expect(await askAll()).toEqual(first);
    await pass(6 * dayMs);
    expect(Object.entries(await askAll()).filter(([name, reply]) => reply === first[name])).toEqual([]);
  });

  test("a key without a rule counts with the default, and the longest REFUSALS applies too", async () => {
    const { ask, pass } = await start("Q.RULE SET b RETENTION 10m", "Q.RULE SET e MIN 0 REFUSALS 2h");
    const askBoth = async (): Promise<unknown> => [
      await ask(requests["two phases"]),
      await ask("Q.ONCE 2 Q.TRANSACTION ADD b 1 ADD e -1"),
    ];
    const first = await askBoth();
    await ask("SET e 5");
    await pass(3_600_000);
    expect(await askBoth()).toEqual(first);
  });
});
