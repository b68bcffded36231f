/** The parts of `quipu outbox` that need no database. */
import { QuipuError, redisErrorText } from "@quipu/core";
import { ReplyError, type ReplyValue, RespReplyParser, RespWriter } from "@quipu/protocol";
import fc from "fast-check";
import type { CommandLink } from "quipudb-client/pipeline";
import { describe, expect, test } from "vitest";
import { nextKey } from "../src/outbox/attempt.ts";
import { wordsOf } from "../src/outbox/command-words.ts";
import { OnceSender, type Sent } from "../src/outbox/once-sender.ts";
import { PostgresAway } from "../src/outbox/postgres-link.ts";
import type { CommandRow, Settled } from "../src/outbox/row.ts";
import { serveTable, Waker } from "../src/outbox/serve-table.ts";
import { accessOf, wavesOf } from "../src/outbox/waves.ts";

const textsOf = (command: string): readonly string[] | string => {
  const words = wordsOf(command);
  return typeof words === "string" ? words : words.map((word) => Buffer.from(word).toString());
};

test("a command is a line as in redis-cli, or a JSON array", () => {
  expect(textsOf("INCRBY stock:7 -2")).toEqual(["INCRBY", "stock:7", "-2"]);
  expect(textsOf('SET name "Anna \\"A\\" \\xc3\\xa9"')).toEqual(["SET", "name", 'Anna "A" é']);
  expect(textsOf(' ["INCRBY", "a b; DEL c", -2]')).toEqual(["INCRBY", "a b; DEL c", "-2"]);
  expect(textsOf("  ")).toBe("ERR the command is empty");
  expect(textsOf("[INCR]")).toContain("not a JSON array");
  expect(textsOf('["INCRBY","a",1.5]')).toContain("strings or integers");
  expect(textsOf('["INCRBY","a",9007199254740993]')).toContain("strings or integers");
  expect(textsOf(`SET a ${"x".repeat(1024 * 1024)}`)).toHaveLength(3);
  expect(textsOf(`SET a ${"x".repeat(2 * 1024 * 1024)}`)).toBe("ERR the command is too long for Quipu");
});

describe("waves", () => {
  const planned = (...commands: readonly string[]): readonly (readonly string[])[] => {
    const items = commands.map((command) => ({ command, access: accessOf(wordsOf(command) as Uint8Array[]) }));
    return wavesOf(items).map((wave) => wave.map(({ command }) => command));
  };

  test("additions go together, other commands on the same key one after another", () => {
    expect(planned("INCR a", "INCRBY a 2", "SET a 5", "SET b 1", "INCR a", "DEL a b", "INCR c")).toEqual([
      ["INCR a", "INCRBY a 2", "SET b 1", "INCR c"],
      ["SET a 5"],
      ["INCR a"],
      ["DEL a b"],
    ]);
    expect(planned("Q.TRANSACTION ADD a 1 ADD b 1", "INCR b", "Q.TRANSACTION IF a ATLEAST 1 ADD a -1")).toEqual([
      ["Q.TRANSACTION ADD a 1 ADD b 1", "INCR b"],
      ["Q.TRANSACTION IF a ATLEAST 1 ADD a -1"],
    ]);
    expect(planned("NONSENSE a", "SET", "Q.TRANSACTION ADD", "INCRBY a x")).toHaveLength(1);
  });

  test("what is sold waits for what came in before", () => {
    expect(planned("INCRBY a 10", "DECRBY a 5", "INCRBY a -1", "INCR b", "HINCRBY h x 1", "HINCRBY h x -1")).toEqual([
      ["INCRBY a 10", "INCR b", "HINCRBY h x 1"],
      ["DECRBY a 5", "INCRBY a -1", "HINCRBY h x -1"],
    ]);
    // The usual order: all of them go together.
    const sale = "Q.TRANSACTION DECRBY stock 1 INCR sold";
    expect(planned(sale, sale, "DECR stock", "INCR stock")).toEqual([[sale, sale, "DECR stock"], ["INCR stock"]]);
  });

  test("two commands keep their order if they share a key, unless both add to it in the same direction", () => {
    const use = fc.record({
      key: fc.constantFrom("a", "b", "c", "d"),
      use: fc.constantFrom("up" as const, "down" as const, "other" as const),
    });
    const check = fc.property(fc.array(fc.array(use, { maxLength: 3 }), { maxLength: 30 }), (accesses) => {
      const items = accesses.map((access, place) => ({ access, place }));
      const waves = wavesOf(items);
      const waveOf = new Map(waves.flatMap((wave, index) => wave.map(({ place }) => [place, index] as const)));
      expect(waveOf.size).toBe(items.length);
      for (const [place, one] of accesses.entries()) {
        for (const [other, later] of accesses.entries()) {
          if (other <= place) continue;
          const isOrdered = one.some((first) =>
            later.some(({ key, use: next }) => key === first.key && (next !== first.use || next === "other")),
          );
          if (isOrdered) expect(waveOf.get(place)).toBeLessThan(waveOf.get(other) as number);
        }
      }
    });
    fc.assert(check, { seed: 55, numRuns: 300 });
  });
});

/** Its timers fire in their order, as soon as nothing else is left to do. */
class IdleClock {
  #nowMs = 0;
  readonly #timers = new Set<{ readonly dueMs: number; readonly callback: () => void }>();

  monotonicMs(): number {
    return this.#nowMs;
  }

  setTimer(delayMs: number, callback: () => void): () => void {
    const timer = { dueMs: this.#nowMs + delayMs, callback };
    this.#timers.add(timer);
    setImmediate(() => this.#fireNext());
    return () => this.#timers.delete(timer);
  }

  #fireNext(): void {
    const [next] = [...this.#timers].toSorted((one, other) => one.dueMs - other.dueMs);
    if (next === undefined) return;
    this.#timers.delete(next);
    this.#nowMs = next.dueMs;
    next.callback();
  }
}

describe("sending", () => {
  const fence = { name: "table", token: 7n };
  const { signal } = new AbortController();
  const row = (id: number, command: string): CommandRow => ({
    id: `${id}`,
    once: `key-${id}`,
    command,
    sentAtMs: 1000,
    mayHaveBeenRefused: false,
    hasReference: false,
  });

  /** "lost": the connection ends before the replies. "closed": it cannot even be opened. */
  type Trip = readonly ReplyValue[] | "lost" | "closed" | Promise<readonly ReplyValue[]>;

  interface Conversation {
    readonly sender: OnceSender;
    readonly sent: string[];
    readonly troubles: string[];
    /** The nodes to which it has connected. */
    readonly attempts: number[];
  }

  /** Each round trip gets the next replies; after the last ones, every command gets 1. */
  function conversation(...trips: Trip[]): Conversation {
    const sent: string[] = [];
    const troubles: string[] = [];
    const attempts: number[] = [];
    let trip = 0;
    const link: CommandLink = {
      async ask(count, write) {
        const out = new RespWriter();
        write(out);
        const parser = new RespReplyParser();
        parser.feed(out.take());
        for (let command = 0; command < count; command++) {
          expect(parser.next()).toBe("reply");
          sent.push((parser.value as readonly Uint8Array[]).map((word) => Buffer.from(word).toString()).join(" "));
        }
        const replies = await (trips[trip++] ?? Array.from({ length: count }, () => 1));
        if (typeof replies === "string") throw new QuipuError("CONNECTION_LOST", "the connection ended");
        return replies;
      },
      close: () => undefined,
    };
    const openLink = (attempt: number): Promise<CommandLink> => {
      attempts.push(attempt);
      if (trips[trip] !== "closed") return Promise.resolve(link);
      trip += 1;
      return Promise.reject(new QuipuError("INVALID_ARGUMENT", "ERR max number of clients reached"));
    };
    const options = { openLink, clock: new IdleClock(), onTrouble: (why: string) => troubles.push(why) };
    return { sender: new OnceSender(options), sent, troubles, attempts };
  }

  const error = (text: string): ReplyError => new ReplyError(text);
  const settledAll = { answered: [], refused: [], open: 0, needsNewToken: false };

  test("what has no answer is repeated with the same key and time", async () => {
    const { sender, sent, troubles } = conversation("lost", [1, error("NOQUORUM wait")], [2], [3]);
    const rows = [row(1, "INCR a"), row(2, "INCR b"), row(3, "SET a 0")];
    expect(await sender.settle(rows, fence, signal)).toEqual({ ...settledAll, done: rows });
    const [a = "", b = "", set = ""] = rows.map(
      ({ once, command }) => `Q.ONCE ${once} AT 1000 Q.FENCE table 7 ${command}`,
    );
    expect(sent).toEqual([a, b, a, b, b, set]);
    expect(troubles).toEqual(["Quipu: the connection ended", "Quipu: NOQUORUM wait"]);
  });

  test("a refusal belongs to its row, and a lost lock ends everything", async () => {
    const refusals = [error("OUTOFBOUNDS sold out"), 1, error("FENCED token 3 of other")];
    const rows = [row(1, "DECR a"), row(2, "Q.SETTLE cart"), row(3, "Q.FENCE other 3 INCR b"), row(4, 'SET "')];
    const lost = [error("FENCED token 7 does not hold the lock table")];
    const { sender, sent } = conversation(refusals, [0, 0], [0], lost, lost);
    expect(await sender.settle(rows, fence, signal)).toEqual({
      ...settledAll,
      done: [rows[1]],
      refused: [
        { row: rows[3], error: "ERR unbalanced quotes in the command" },
        { row: rows[0], error: "OUTOFBOUNDS sold out", retryKey: nextKey("key-1") },
        { row: rows[2], error: "FENCED token 3 of other", retryKey: nextKey("key-3") },
      ],
    });
    expect(sent[1]).toBe("Q.ONCE key-2 AT 1000 Q.SETTLE cart");
    expect(await sender.settle([row(5, "INCR a")], fence, signal)).toBeUndefined();
  });

  test("a command's own fence is told from the table's lock by asking, whatever their names", async () => {
    const refused = "FENCED token 3 does not hold the lock table:7";
    const rows = [row(1, "Q.FENCE table:7 3 INCR b")];
    const held = conversation([error(refused)], [0], [0]);
    expect(await held.sender.settle(rows, fence, signal)).toMatchObject({ refused: [{ error: refused }] });
    expect(held.sent[1]).toBe("Q.FENCE table 7 EXISTS table");
    const lost = conversation([error(refused)], [error("NOQUORUM wait")], [error("FENCED")]);
    expect(await lost.sender.settle(rows, fence, signal)).toBeUndefined();
  });

  test.each<[string, Trip]>([
    ["the connection was lost", "lost"],
    ["the server does not know", [error("INDOUBT the log made no progress"), 1]],
  ])("a refusal is believed only under a new token after %s", async (_, doubt) => {
    const soldOut = error("OUTOFBOUNDS sold out");
    const { sender, sent } = conversation(doubt, doubt === "lost" ? [soldOut, 1] : [soldOut], [soldOut]);
    const rows = [row(1, "DECRBY stock 2"), row(2, "INCR b"), row(3, "SET stock 9")];
    // A node that was cut off may still do the first copy of row 1, as long as its token holds the lock.
    expect(await sender.settle(rows, fence, signal)).toEqual({
      done: [rows[1]],
      answered: [],
      refused: [],
      open: 2,
      needsNewToken: true,
    });
    const refused = [{ row: rows[0], error: "OUTOFBOUNDS sold out", retryKey: nextKey("key-1") }];
    const next = await sender.settle([rows[0] as CommandRow], { ...fence, token: 8n }, signal);
    expect(next).toEqual({ ...settledAll, done: [], refused });
    expect(sent.at(-2)).toContain("Q.FENCE table 8 DECRBY stock 2");
  });

  test("a reply that says no is believed only under a new token, too", async () => {
    const { sender } = conversation("lost", [null], [null]);
    const rows = [row(1, "SET seat anna NX")];
    expect(await sender.settle(rows, fence, signal)).toMatchObject({ done: [], refused: [], needsNewToken: true });
    const { refused } = (await sender.settle(rows, { ...fence, token: 8n }, signal)) ?? {};
    expect(refused).toMatchObject([{ row: rows[0], error: expect.stringMatching(/^DECLINED SET/), reply: "null" }]);
  });

  test("a row keeps its key if its refusal cannot be noted", async () => {
    const { sender } = conversation([error("NOPERM")], [error("NOPERM")]);
    const sent = await sender.settle([row(1, "INCR a")], fence, signal);
    expect(sent?.refused).toMatchObject([{ error: "NOPERM", retryKey: "key-1" }]);
  });

  test("a server with a problem of its own refuses no row", async () => {
    const failures = ["LOG_CORRUPT", "STORE_CORRUPT", "VERSION_TOO_OLD", "INVALID_CONFIGURATION"] as const;
    const { sender } = conversation(...failures.map((code) => [error(redisErrorText(code, "of the server"))]));
    const rows = [row(1, "INCR a")];
    expect(await sender.settle(rows, fence, signal)).toEqual({ ...settledAll, done: rows });
  });

  test("a node that refuses the connection is tried again, after the others", async () => {
    const { sender, attempts, troubles } = conversation("closed", "closed");
    const rows = [row(1, "INCR a")];
    expect(await sender.settle(rows, fence, signal)).toEqual({ ...settledAll, done: rows });
    expect(attempts).toEqual([0, 1, 2]);
    expect(troubles).toEqual(Array.from({ length: 2 }, () => "Quipu: ERR max number of clients reached"));
  });

  test("rows that have to wait hold up only those on the same keys", async () => {
    const later = error("NOQUORUM the shard of a has no leader");
    const { sender, sent } = conversation([later, 1], ...Array.from({ length: 20 }, () => [later]));
    const rows = [row(1, "INCR a"), row(2, "INCR b"), row(3, "SET a 1"), row(4, "MSET a 1 c 1"), row(5, "SET b 1")];
    expect(await sender.settle(rows, fence, signal)).toEqual({ ...settledAll, done: [rows[1], rows[4]], open: 3 });
    expect(sent.some((command) => command.includes("SET a"))).toBe(false);
  });

  test("a node that does not answer holds up no others, and its late answer counts", async () => {
    let answer = (_: readonly ReplyValue[]): void => undefined;
    const late = new Promise<readonly ReplyValue[]>((resolve) => (answer = resolve));
    const { sender, sent, attempts } = conversation(late);
    const [first, second, third] = [row(1, "INCR a"), row(2, "SET b 1"), row(3, "SET a 1")] as const;
    expect(await sender.settle([first], fence, signal)).toEqual({ ...settledAll, done: [], open: 1 });
    const rows = [first, second, third];
    expect(await sender.settle(rows, fence, signal)).toEqual({ ...settledAll, done: [second], open: 2 });
    expect(attempts).toEqual([0, 1]);
    answer([1]);
    await new Promise((resolve) => setImmediate(resolve));
    expect(await sender.settle([first, third], fence, signal)).toEqual({ ...settledAll, done: [first, third] });
    expect(sent.filter((command) => command.endsWith("INCR a"))).toHaveLength(1);
  });

  test("a late answer that leaves a doubt is not forgotten, even if its row is not among the next ones", async () => {
    let answer = (_: readonly ReplyValue[]): void => undefined;
    const late = new Promise<readonly ReplyValue[]>((resolve) => (answer = resolve));
    const { sender } = conversation(late, [1], [error("OUTOFBOUNDS sold out")]);
    const [first, second] = [row(1, "DECR a"), row(2, "INCR b")] as const;
    await sender.settle([first], fence, signal);
    answer([error("INDOUBT the log made no progress")]);
    await new Promise((resolve) => setImmediate(resolve));
    expect(await sender.settle([second], fence, signal)).toEqual({ ...settledAll, done: [second] });
    expect(await sender.settle([first], fence, signal)).toMatchObject({ refused: [], needsNewToken: true });
  });

  test("a command that was done, but whose reply is too long to store, does not come again and again", async () => {
    const stored = error(redisErrorText("INDOUBT"));
    const { sender } = conversation([stored], [stored], [stored]);
    const sent = await sender.settle([row(1, "Q.TRANSACTION GET a GET b")], fence, signal);
    expect(sent).toMatchObject({ done: [], open: 0, needsNewToken: false });
    expect(sent?.refused[0]?.error).toContain("was applied, but its reply is too long");
  });
});

describe("serving the table", () => {
  const row: CommandRow = {
    id: "1",
    once: "key",
    command: "INCR a",
    sentAtMs: 1000,
    mayHaveBeenRefused: false,
    hasReference: false,
  };
  const nothing: Sent = { done: [], answered: [], refused: [], open: 0, needsNewToken: false };

  /** The numbers of rows for which it asks, until it ends. */
  async function limitsFor(...results: Sent[]): Promise<{ readonly limits: number[]; readonly written: Settled[] }> {
    const limits: number[] = [];
    const written: Settled[] = [];
    const ending = new AbortController();
    await serveTable(
      {
        rows: {
          exchange(settled, limit) {
            limits.push(limit);
            written.push(settled);
            return Promise.resolve([row]);
          },
        },
        sender: {
          settle() {
            const result = results.shift();
            if (result === undefined) ending.abort();
            return Promise.resolve(result);
          },
        },
        waker: new Waker(new IdleClock()),
        pause: () => Promise.resolve(),
        onTrouble: () => undefined,
      },
      { name: "table", token: 7n },
      ending.signal,
    );
    return { limits, written };
  }

  test("retries what the database refuses, but leaves the table to others if the database is away", async () => {
    const errors = [new QuipuError("CONNECTION_LOST", "refused"), new PostgresAway("CONNECTION_LOST", "away")];
    const service = {
      rows: { exchange: () => Promise.reject(errors.shift() ?? new Error("asked again")) },
      sender: { settle: () => Promise.resolve(nothing) },
      waker: new Waker(new IdleClock()),
      pause: () => Promise.resolve(),
      onTrouble: () => undefined,
    };
    await expect(serveTable(service, { name: "table", token: 7n }, new AbortController().signal)).rejects.toThrow(
      "away",
    );
  });

  test("looks behind the rows that wait, but not without end", async () => {
    const { limits } = await limitsFor({ ...nothing, open: 1000 }, { ...nothing, open: 9000 }, nothing);
    expect(limits).toEqual([1000, 2000, 5000, 1000]);
  });

  test("writes down what is done, and ends, when the lock has to be taken anew", async () => {
    const sent = { ...nothing, done: [row], needsNewToken: true };
    const { limits, written } = await limitsFor(sent, nothing);
    expect(limits).toEqual([1000, 0]);
    expect(written.at(-1)).toBe(sent);
  });
});
