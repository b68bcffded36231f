/** `quipu import redis://…`: from a real Redis, while both sides count, and stopped at every point. */
import { rmSync } from "node:fs";
import path from "node:path";
import { freePorts, type LocalService, startRedis } from "@quipu/processes";
import { stride } from "@quipu/processes/testing";
import { replyText } from "@quipu/protocol";
import { hasRedis } from "@quipu/testkit/fixtures/real-redis";
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { openSecuredShards } from "@quipu/testkit/fixtures/sharded-server";
import { copyWithoutLock, temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { until } from "@quipu/testkit/fixtures/until";
import { type Client, connect } from "quipudb-client";
import { Pipeline } from "quipudb-client/pipeline";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { comparePage, Comparison } from "../src/import-export/compare.ts";
import type { Target } from "../src/import-export/create-entry.ts";
import type { EntryName } from "../src/import-export/entry.ts";
import { exportAll } from "../src/import-export/export.ts";
import { ImportDirectory } from "../src/import-export/import-directory.ts";
import type { ImportOptions } from "../src/import-export/import-options.ts";
import { importRedis } from "../src/import-export/import-redis.ts";
import { QuipuReader } from "../src/import-export/quipu-reader.ts";
import { parseRedisAddress, RedisSource } from "../src/import-export/redis-source.ts";
import type { Report } from "../src/import-export/report.ts";

const root = temporaryDirectory();
let directories = 0;

let server: LocalService | undefined;
beforeAll(async () => {
  if (hasRedis()) server = await startRedis();
});
afterAll(() => server?.stop());

class Move {
  readonly redis: Pipeline;
  readonly source: RedisSource;
  readonly quipu: Client;
  readonly quipuPort: number;
  readonly state: string;

  private constructor(redis: Pipeline, source: RedisSource, quipu: Client, quipuPort: number) {
    this.redis = redis;
    this.source = source;
    this.quipu = quipu;
    this.quipuPort = quipuPort;
    this.state = path.join(root, `${directories++}`);
  }

  static async open(redisPort = server?.ports[0]): Promise<Move> {
    const address = parseRedisAddress(`redis://127.0.0.1:${redisPort}`);
    const redis = await Pipeline.open(address);
    afterTest(() => redis.close());
    await redis.run("FLUSHALL");
    const source = await RedisSource.open(address);
    afterTest(() => source.close());
    const { port } = await openTestServer();
    const quipu = await connect(`quipu://127.0.0.1:${port}`);
    afterTest(() => quipu.close());
    return new Move(redis, source, quipu, port);
  }

  async run(options: Partial<ImportOptions> = {}, state = this.state): Promise<Report> {
    const directory = await ImportDirectory.open(state, { database: "0 to 0", match: "" });
    try {
      return await importRedis({
        target: this.quipu,
        source: this.source,
        directory,
        overwrites: false,
        counters: ["*", "* *"],
        isSameSource: false,
        takesOver: false,
        nowMs: () => this.source.nowMs(),
        ...options,
      });
    } finally {
      await directory.close();
    }
  }

  async reader(): Promise<QuipuReader> {
    const reader = await QuipuReader.open(`quipu://127.0.0.1:${this.quipuPort}`);
    afterTest(() => reader.close());
    return reader;
  }

  async compare(): Promise<Comparison> {
    const reader = await this.reader();
    const result = new Comparison();
    const stores = {
      quipu: (names: readonly EntryName[]) => reader.read(names),
      source: (names: readonly EntryName[]) => this.source.read(names),
      quipuEntriesOf: reader.entriesOf.bind(reader),
      expiryToleranceMs: 0,
    };
    for await (const { entries } of this.source.pages()) await comparePage(result, entries, stores);
    return result;
  }

  async values(...keys: readonly string[]): Promise<readonly string[]> {
    return (await this.quipu.getMany(keys)).map(String);
  }
}

describe.skipIf(!hasRedis())("from a running Redis", () => {
  test("a counter that has changed by more than 64 bits hold is named, and the others go on", async () => {
    const move = await Move.open();
    await move.redis.run("MSET", "wide", "-5000000000000000000", "other", "1");
    await move.run();
    await move.redis.run("MSET", "wide", "5000000000000000000", "other", "2");
    expect(await move.run()).toMatchObject({ added: 1, problems: [{ key: "wide" }] });
    await move.quipu.counter("wide").set(5_000_000_000_000_000_000n);
    expect(await move.run()).toMatchObject({ problemCount: 0 });
    await move.redis.run("INCR", "wide");
    await move.run();
    expect(await move.values("wide", "other")).toEqual(["5000000000000000001", "2"]);
  });

  test("values, expiries and bytes arrive exactly; other types are skipped and counted", async () => {
    const move = await Move.open();
    const { redis, quipu } = move;
    const later = Date.now() + 3_600_000;
    await redis.run("SET", "largest", "9223372036854775807");
    await redis.run("SET", "smallest", "-9223372036854775808");
    await redis.run("SET", "ends", "5", "PXAT", String(later));
    await redis.run("SET", "name", "Anna");
    await redis.run("SET", "zeros", "007");
    await redis.run("SET", "empty", "");
    await redis.run("SETRANGE", "long", String(1024 * 1024 - 1), "x");
    await redis.run("SETRANGE", "too long", String(1024 * 1024), "x");
    await redis.ask(1, (out) => {
      out.arrayHeader(3);
      out.bulkText("SET");
      out.bulk(new Uint8Array([255, 0, 13]));
      out.bulk(new Uint8Array([10, 200]));
    });
    await redis.run("XADD", "stream", "*", "a", "1");
    await redis.run("RPUSH", "list", "1");
    const report = await move.run();
    expect(report).toMatchObject({ read: 8, created: 8, problemCount: 0 });
    expect(report.skipped).toEqual({ stream: 1, list: 1, "string that is too long": 1 });
    expect(await move.values("largest", "smallest", "ends")).toEqual([
      "9223372036854775807",
      "-9223372036854775808",
      "5",
    ]);
    expect(await quipu.counter("ends").info()).toMatchObject({ expiresAtMs: later });
    expect(await quipu.run(["GET", new Uint8Array([255, 0, 13])])).toEqual(new Uint8Array([10, 200]));
    expect(await move.compare()).toMatchObject({ compared: 8, same: 8, differences: [] });
    // The second time, nothing changes; also without the directory of the first.
    expect(await move.run()).toMatchObject({ unchanged: 8, created: 0, added: 0, replaced: 0, problemCount: 0 });
    expect(await move.run({}, `${move.state}-new`)).toMatchObject({ unchanged: 8, problemCount: 0 });
  });

  test("an expiry that Quipu cannot store is a problem of that key alone", async () => {
    const move = await Move.open();
    const { redis } = move;
    await redis.run("SET", "far", "5", "PXAT", "9000000000000000");
    await redis.run("HSET", "hash", "field", "1");
    await redis.run("PEXPIREAT", "hash", "9000000000000000");
    await redis.run("SET", "near", "6");
    const report = await move.run();
    expect(report).toMatchObject({ read: 3, created: 1, problemCount: 2 });
    expect(report.problems.map(({ key }) => key).toSorted()).toEqual(["far", "hash field"]);
    expect(await move.values("far", "near")).toEqual(["0", "6"]);
    // The next run takes over what was changed in the source.
    await redis.run("PERSIST", "far");
    await redis.run("DEL", "hash");
    expect(await move.run()).toMatchObject({ added: 1, unchanged: 1, problemCount: 0 });
    expect(await move.values("far")).toEqual(["5"]);
  });

  test("hashes arrive with their fields and expiry, and later only what was counted", async () => {
    const move = await Move.open();
    const { redis, quipu } = move;
    const later = Date.now() + 3_600_000;
    await redis.run("HSET", "cart", "count", "9223372036854775806", "name", "Anna", "zeros", "007", "", "4");
    await redis.run("PEXPIREAT", "cart", String(later));
    await redis.run("SET", "cart count", "1");
    await redis.run("HSET", "long", "text", "x".repeat(1024 * 1024), "too long", "x".repeat(1024 * 1024 + 1));
    const fields = Array.from({ length: 600 }, (_, index) => [`field${index}`, String(index)]);
    await redis.run("HSET", "large", ...fields.flat());
    expect(await move.run()).toMatchObject({ read: 606, created: 606, problems: [] });
    expect(move.source.skipped).toEqual(new Map([["field that is too long", 1]]));
    expect(await quipu.run(["PEXPIRETIME", "cart"])).toBe(later);
    expect(await quipu.run(["HLEN", "large"])).toBe(600);
    expect(await move.compare()).toMatchObject({ same: 606, differences: [] });

    await quipu.run(["HINCRBY", "large", "field7", "100"]);
    await redis.run("HINCRBY", "large", "field7", "5");
    await redis.run("HINCRBY", "large", "new", "3");
    await redis.run("HINCRBY", "cart", "count", "1");
    await redis.run("HSET", "cart", "name", "Berta");
    await redis.run("PEXPIREAT", "cart", String(later + 5000));
    expect(await move.run()).toMatchObject({ added: 3, problemCount: 0 });
    expect(await move.run()).toMatchObject({ unchanged: 607, added: 0, replaced: 0, problemCount: 0 });
    const large = await quipu.run(["HMGET", "large", "field7", "new", "field8"]);
    expect((large as Uint8Array[]).map((value) => Buffer.from(value).toString())).toEqual(["112", "3", "8"]);
    const cart = await quipu.run(["HMGET", "cart", "count", "name", "zeros", ""]);
    expect((cart as Uint8Array[]).map((value) => Buffer.from(value).toString())).toEqual([
      "9223372036854775807",
      "Berta",
      "007",
      "4",
    ]);
    expect(await quipu.run(["PEXPIRETIME", "cart"])).toBe(later + 5000);
  });

  test("fields that Quipu has stay, and so does the expiry of its hash", async () => {
    const move = await Move.open();
    const { redis, quipu } = move;
    await quipu.run(["HSET", "cart", "count", "5"]);
    await quipu.run(["SET", "other", "1"]);
    await redis.run("HSET", "cart", "count", "7", "more", "1");
    await redis.run("EXPIRE", "cart", "3600");
    await redis.run("HSET", "other", "field", "1");
    const report = await move.run();
    expect(report).toMatchObject({ created: 1, problemCount: 2 });
    expect(report.problems.map(({ key }) => key).toSorted()).toEqual(["cart count", "other field"]);
    expect(await quipu.run(["TTL", "cart"])).toBe(-1);
    expect(await quipu.run(["HGET", "cart", "count"])).toEqual(new Uint8Array(Buffer.from("5")));
    expect(await move.compare()).toMatchObject({ compared: 3, same: 0, different: 2, missing: 1 });
    const overwriting = await move.run({ overwrites: true }, `${move.state}-new`);
    expect(overwriting).toMatchObject({ created: 1, replaced: 1, unchanged: 1, problemCount: 0 });
    expect(await quipu.run(["TTL", "cart"])).toBeGreaterThan(3500);
  });

  test("a small hash keeps its order, also with counters that a later run adds; a huge one may shrink", async () => {
    const move = await Move.open();
    const { redis, quipu } = move;
    const fields = (length: number): string[] => Array.from({ length }, (_, at) => [`f${length - at}`, "1"]).flat();
    await redis.run("HSET", "first", ...fields(120));
    await redis.run("HSET", "huge", ...fields(1_000));
    await move.run();
    await redis.run("HSET", "later", "used", "3", "name", "Anna", "limit", "9");
    await redis.run("HDEL", "huge", "f1");
    await redis.run("HINCRBY", "huge", "f2", "4");
    expect(await move.run({ counters: ["later *", "huge f2"] })).toMatchObject({ added: 3, created: 1, problems: [] });
    for (const key of ["first", "later"])
      expect(await quipu.run(["HKEYS", key])).toEqual(await redis.run("HKEYS", key));
    expect(await move.compare()).toMatchObject({ differences: [{ key: "huge f1", source: null, quipu: "1" }] });
  });

  test("sets and sorted sets arrive, follow their changes, and go back", async () => {
    const move = await Move.open();
    const { redis, quipu } = move;
    const later = Date.now() + 3_600_000;
    const many = Array.from({ length: 300 }, (_, at) => [`${at / 7}`, `m${at}`]).flat();
    await redis.run("ZADD", "board", "inf", "top", "5", "ann", "5", "both", ...many);
    await redis.run("SADD", "seen", "", "x".repeat(20_000), ...many);
    await redis.run("ZADD", "window", "1", "old");
    await redis.run("PEXPIREAT", "window", `${later}`);
    expect(await move.run()).toMatchObject({ created: 905, problems: [], skipped: { "member that is too long": 1 } });
    expect(await move.compare()).toMatchObject({ same: 905, differences: [] });

    await redis.run("ZADD", "board", "-inf", "top", "8", "ann", "6", "both", "0.1", "m1");
    await quipu.run(["ZADD", "board", 7, "both"]);
    await redis.run("ZADD", "window", "2", "new");
    await redis.run("ZREM", "window", "old");
    await redis.run("PEXPIREAT", "window", `${later + 1}`);
    expect(await move.run()).toMatchObject({ created: 1, replaced: 3, added: 0, problems: [{ key: "board both" }] });
    expect(new Set((await move.compare()).differences)).toEqual(
      new Set([
        { key: "board both", source: "6", quipu: "7" },
        { key: "window old", source: null, quipu: "1" },
      ]),
    );

    await redis.run("ZADD", "board", "1", "not in Quipu");
    await redis.run("SET", "seen", "another type", "EX", "100");
    const parts: Uint8Array[] = [];
    await exportAll({
      reader: await move.reader(),
      format: "redis",
      prefix: "",
      write: async (part) => void parts.push(part),
    });
    // One command for each member and each key, and two for the expiry.
    await redis.ask(906 + 3 + 2, (out) => out.raw(Buffer.concat(parts)));
    expect(await move.compare()).toMatchObject({ same: 906, differences: [] });
  });

  test.each([
    ["set", (key: string, name: string) => ["SADD", key, name] as const],
    ["sorted set", (key: string, name: string, value = "1") => ["ZADD", key, value, name] as const],
    ["hash", (key: string, name: string, value = "1") => ["HSET", key, name, value] as const],
  ])("a %s follows the changes of its expiry in Redis, and otherwise keeps a later one", async (_, add) => {
    const move = await Move.open();
    const { redis, quipu } = move;
    const ends = Date.now() + 3_600_000;
    const cases = [
      { key: "removed", first: ends, second: -1, expected: -1 },
      { key: "added", first: -1, second: ends, expected: ends },
      { key: "shortened", first: ends, second: ends - 1, expected: ends - 1 },
      { key: "extended", first: ends, second: ends + 1, expected: ends + 1 },
      { key: "both extended", first: ends, own: ends + 2, second: ends + 1, expected: ends + 2 },
      { key: "own", first: -1, own: ends, second: -1, expected: ends },
      { key: "changed", name: "a", first: ends, own: ends + 2, second: ends, expected: ends + 2 },
    ];
    const make = async (key: string, name: string, value: string, expiry: number): Promise<void> => {
      await redis.run("DEL", key);
      await redis.run(...add(key, name, value));
      if (expiry > 0) await redis.run("PEXPIREAT", key, `${expiry}`);
    };
    for (const { key, first } of cases) await make(key, "a", "1", first);
    await move.run({ counters: [] });
    for (const { key, name = "b", own, second } of cases) {
      if (own !== undefined) await quipu.run(["PEXPIREAT", key, own]);
      await make(key, name, "2", second);
    }
    expect(await move.run({ counters: [] })).toMatchObject({ read: cases.length, problems: [] });
    for (const { key, expected } of cases) expect(await quipu.run(["PEXPIRETIME", key]), key).toBe(expected);
  });

  test("a score that both sides have changed to the same number is a conflict, also if named as a counter", async () => {
    const move = await Move.open();
    await move.redis.run("ZADD", "board", "1", "ann");
    await move.run();
    for (const member of ["ann", "new"]) {
      await move.redis.run("ZINCRBY", "board", "0.5", member);
      await move.quipu.run(["ZINCRBY", "board", "0.5", member]);
    }
    expect(await move.run({ counters: ["board"] })).toMatchObject({ namedScores: 2, conflicts: { count: 2 } });
  });

  test("a key that has changed its type is named, or is replaced when told to", async () => {
    const move = await Move.open();
    await move.redis.run("SET", "one", "x");
    await move.redis.run("SADD", "other", "a");
    await move.run();
    await move.redis.run("RENAME", "other", "one");
    await move.redis.run("SADD", "one", "b");
    await move.redis.run("SET", "other", "x");
    const named = { why: "the key has a different type in Quipu; use --overwrite to replace it" };
    expect(await move.run()).toMatchObject({ problems: [named, named, named] });
    expect(await move.run({ overwrites: true })).toMatchObject({ problems: [] });
    expect(await move.compare()).toMatchObject({ same: 3, differences: [] });
  });

  test("a sorted set that is too large for one reply is read in parts, and named if it changes meanwhile", async () => {
    const move = await Move.open();
    const members = Array.from({ length: 20_100 }, (_, at) => at);
    const words = members.flatMap((member) => [Math.floor(member / 300), member]);
    while (words.length > 0) await move.quipu.run(["ZADD", "z", ...words.splice(0, 2_000)]);
    const reader = await move.reader();
    const found: number[] = [];
    for await (const page of reader.pages("")) found.push(...page.map(({ field = null }) => Number(replyText(field))));
    expect(found.sort((left, right) => left - right)).toEqual(members);
    expect(reader.changedSets).toEqual([]);
    for await (const page of reader.pages("")) await move.quipu.run(["ZINCRBY", "z", -page.length, "other"]);
    expect(reader.changedSets).toEqual(["z"]);
  });

  test("what Redis counts later is added to what Quipu has counted meanwhile", async () => {
    const move = await Move.open();
    const { redis, quipu } = move;
    await redis.run("MSET", "hits", "10", "stock", "5", "name", "Anna", "title", "old");
    await move.run();
    await quipu.counter("hits").add(100);
    await quipu.counter("new").add(1);
    await quipu.run(["SET", "title", "that of Quipu"]);
    await redis.run("INCRBY", "hits", "3");
    await redis.run("DECRBY", "stock", "2");
    await redis.run("INCRBY", "new", "7");
    await redis.run("MSET", "name", "Berta", "title", "new");
    const ends = Date.now() + 60_000;
    await redis.run("PEXPIREAT", "stock", String(ends));
    const counters = ["hits", "n?w"];
    const report = await move.run({ counters });
    expect(report).toMatchObject({ added: 2, replaced: 2, problemCount: 1 });
    expect(report.problems).toEqual([
      { key: "title", why: "new in the source, that of Quipu in Quipu", next: "again" },
    ]);
    expect(await move.values("hits", "stock", "new")).toEqual(["113", "3", "8"]);
    expect(await quipu.run(["GET", "name"])).toEqual(new TextEncoder().encode("Berta"));
    expect(await quipu.counter("stock").info()).toMatchObject({ expiresAtMs: ends });
    expect(await move.run({ counters })).toMatchObject({ added: 0, unchanged: 4 });
    expect(await move.values("hits", "stock", "new")).toEqual(["113", "3", "8"]);
  });

  test("values that Quipu had before stay and are named, or are replaced when told to", async () => {
    const move = await Move.open();
    await move.redis.run("MSET", "a", "1", "b", "2");
    await move.quipu.counter("a").set(7);
    const report = await move.run();
    expect(report.problems).toEqual([{ key: "a", why: "1 in the source, 7 in Quipu", next: "left alone" }]);
    // It is not added to in later runs either.
    await move.redis.run("INCR", "a");
    expect(await move.run({ takesOver: true })).toMatchObject({ added: 0, problemCount: 1 });
    expect(await move.values("a", "b")).toEqual(["7", "2"]);
    expect(await move.run({ overwrites: true })).toMatchObject({ replaced: 1, problemCount: 0 });
    expect(await move.values("a", "b")).toEqual(["2", "2"]);
  });

  test.each(["keys", "fields"])(
    "%s: stopped after any request, it continues and counts everything once",
    async (what) => {
      const move = await Move.open();
      const keys = ["a", "b", "c", "d"];
      const add = (key: string, delta: string): Promise<unknown> =>
        what === "keys" ? move.redis.run("INCRBY", key, delta) : move.redis.run("HINCRBY", key, "field", delta);
      const values = async (): Promise<readonly string[]> => {
        if (what === "keys") return (await move.quipu.getMany(keys)).map(String);
        const found = await Promise.all(keys.map((key) => move.quipu.run(["HGET", key, "field"])));
        return (found as Uint8Array[]).map((value) => Buffer.from(value).toString());
      };
      for (const key of keys) await add(key, "10");
      let expected = 10;
      // The first round is the first copy.
      for (let stopAfter = 0; stopAfter <= keys.length; stopAfter += Math.min(3, stride())) {
        let requests = 0;
        // The change was made, and this process never hears of it.
        const mayStop = <Reply>(reply: Reply): Reply => {
          if (requests++ === stopAfter) throw new Error("killed");
          return reply;
        };
        const target: Target = {
          run: async (words, options) => {
            const reply = await move.quipu.run(words, options);
            return words[0] === "EXISTS" ? reply : mayStop(reply);
          },
          bulk: {
            runAll: (commands) => move.quipu.bulk.runAll(commands).then(mayStop),
            runIdempotent: (words) => move.quipu.bulk.runIdempotent(words).then(mayStop),
            openSession: (lifetimeMs) => move.quipu.bulk.openSession(lifetimeMs).then(mayStop),
            runBatch: (id, commands) => move.quipu.bulk.runBatch(id, commands).then(mayStop),
          },
        };
        const interrupted = move.run({ target });
        if (stopAfter < keys.length) await expect(interrupted).rejects.toThrow("killed");
        else await interrupted;
        // Redis goes on meanwhile.
        for (const key of keys) await add(key, "5");
        expected += 5;
        expect(await move.run()).toMatchObject({ problemCount: 0 });
        expect(await values(), `stopped after ${stopAfter}`).toEqual(keys.map(() => String(expected)));
        for (const key of keys) await add(key, "3");
        expected += 3;
      }
    },
  );

  test("integers that are not named as counters are not added up; naming one later adds what is missing", async () => {
    const move = await Move.open();
    const { redis, quipu } = move;
    await redis.run("MSET", "hits", "10", "both", "1");
    await move.run({ counters: [] });
    await redis.run("HSET", "user:7", "seen", "1798000000", "logins", "1");
    await quipu.run(["HSET", "user:7", "seen", "1798000060", "logins", "1"]);
    await redis.run("MSET", "hits", "13", "both", "2");
    await quipu.counter("hits").add(100);
    await quipu.counter("both").add(1);
    const report = await move.run({ counters: ["user:*", "user:* logins"] });
    expect(report.problems.map(({ key }) => key).toSorted()).toEqual(["both", "hits", "user:7 seen"]);
    expect(report.conflicts?.first).toEqual([expect.stringContaining("both: both sides changed it to 2")]);
    const fields = (await quipu.run(["HMGET", "user:7", "seen", "logins"])) as Uint8Array[];
    expect(fields.map((value) => Buffer.from(value).toString())).toEqual(["1798000060", "2"]);
    await move.run({ counters: ["hits"] });
    expect(await move.values("hits")).toEqual(["113"]);
  });

  test("a second directory adds nothing, unless it takes over from the first", async () => {
    const move = await Move.open();
    const second = `${move.state}-second`;
    await move.redis.run("SET", "hits", "10");
    await move.run();
    await move.run({}, second);
    await move.redis.run("INCR", "hits");
    await expect(move.run({}, second)).rejects.toThrow("add --take-over");
    expect(await move.run({ takesOver: true }, second)).toMatchObject({ added: 1 });
    expect(await move.run({}, second)).toMatchObject({ unchanged: 1 });
    expect(await move.values("hits")).toEqual(["11"]);
  });

  test.each([false, true])(
    "a second directory is noticed if the counters differ, too; overwrite: %s",
    async (overwrites) => {
      const move = await Move.open();
      const second = `${move.state}-second`;
      await move.redis.run("SET", "hits", "10");
      await move.run();
      await move.redis.run("INCR", "hits");
      await move.run({ overwrites }, second);
      await move.redis.run("SET", "new", "5");
      await move.run();
      await expect(move.run({}, second)).rejects.toThrow("add --take-over");
      expect(await move.values("new")).toEqual(["5"]);
    },
  );

  test("an old copy of the directory does not pass for the present one", async () => {
    const move = await Move.open();
    const copy = `${move.state}-copy`;
    for (let run = 0; run < 3; run++) {
      if (run === 2) copyWithoutLock(move.state, copy);
      await move.redis.run("INCRBY", "hits", "10");
      await move.run();
    }
    await move.redis.run("INCR", "hits");
    expect(await move.run({}, copy)).toMatchObject({ added: 0, conflicts: { count: 1 } });
  });

  test("a counter that was gone and is back at its old value is named", async () => {
    const move = await Move.open();
    await move.redis.run("MSET", "hits", "1", "other", "1");
    await move.run();
    await move.redis.run("DEL", "hits");
    rmSync((await move.run()).conflicts?.file ?? "");
    await move.redis.run("INCR", "hits");
    expect((await move.run()).conflicts?.first).toEqual([expect.stringContaining("hits: both sides")]);
  });

  test("what Quipu has deleted does not come back because Redis has changed it", async () => {
    const move = await Move.open();
    await move.redis.run("MSET", "coupon", "valid", "other", "1");
    await move.redis.run("HSET", "user", "coupon", "valid");
    await move.run();
    for (const key of ["coupon", "user"]) await move.quipu.counter(key).delete();
    await move.redis.run("SET", "coupon", "extended");
    await move.redis.run("HSET", "user", "coupon", "extended");
    for (let run = 0; run < 2; run++) expect(await move.run()).toMatchObject({ replaced: 0, problemCount: 2 });
    expect(await move.quipu.run(["EXISTS", "coupon"])).toBe(0);
    expect(await move.quipu.run(["EXISTS", "user"])).toBe(0);
    expect(await move.run({ overwrites: true })).toMatchObject({ problemCount: 0 });
    expect(await move.compare()).toMatchObject({ same: 3 });
  });

  test("a user with prefixes: a new counter that is forbidden is named, and holds up no other", async () => {
    const move = await Move.open();
    const { port, token } = await openSecuredShards(["{a}:"]);
    const address = `quipu://shop:${token}@127.0.0.1:${port}`;
    const target = await connect(address);
    afterTest(() => target.close());
    const options = { target };
    await move.redis.run("SET", "{a}:hits", "1");
    await move.run(options);
    await move.redis.run("MSET", "{a}:hits", "2", "secret", "1");
    const problems = [{ key: "secret", why: expect.stringContaining("NOPERM") }];
    expect(await move.run(options)).toMatchObject({ added: 1, problems });
    await move.redis.run("DEL", "secret");
    expect(await move.run(options)).toMatchObject({ unchanged: 1, problemCount: 0 });
  });

  describe("a counter whose expiry slides", () => {
    const hourMs = 3_600_000;

    /** The first run has copied 40. Since then, Redis has counted `delta`, and has moved the expiry. */
    async function slid(delta: number): Promise<{ readonly move: Move; readonly ends: number }> {
      const move = await Move.open();
      const ends = Date.now() + hourMs;
      await move.redis.run("SET", "hits", "40", "PXAT", String(ends));
      await move.run();
      await move.redis.run("SET", "hits", String(40 + delta), "PXAT", String(ends + hourMs));
      return { move, ends };
    }

    test("is not added a second time after the expiry that the last run saw", async () => {
      const { move, ends } = await slid(5);
      const options = { nowMs: async () => ends + 1 };
      expect(await move.run(options)).toMatchObject({ added: 0, problems: [{ key: "hits" }] });
      await move.quipu.counter("hits").delete();
      expect(await move.run(options)).toMatchObject({ created: 1, problemCount: 0 });
      expect(await move.values("hits")).toEqual(["45"]);
    });

    test.each([5, 0])("arrives whole if it ends in Quipu between reading and writing: %i more", async (delta) => {
      const { move, ends } = await slid(delta);
      await move.quipu.counter("hits").delete();
      let looks = 0;
      expect(await move.run({ nowMs: async () => (looks++ === 0 ? ends - 1 : ends + 1) })).toMatchObject({
        created: 1,
      });
      expect(await move.values("hits")).toEqual([String(40 + delta)]);
    });

    test.each([5, 0])("is named if Quipu has lost it at another time: %i more", async (delta) => {
      const { move } = await slid(delta);
      await move.quipu.counter("hits").delete();
      expect(await move.run()).toMatchObject({ problems: [{ key: "hits" }] });
    });

    test.each([5, 0])("keeps a later expiry that it has got in Quipu: %i more", async (delta) => {
      const { move, ends } = await slid(delta);
      const counter = move.quipu.counter("hits");
      await counter.expire({ expiresAtMs: ends + 2 * hourMs });
      expect(await move.run()).toMatchObject({ problemCount: 0 });
      expect(await counter.info()).toMatchObject({ value: BigInt(40 + delta), expiresAtMs: ends + 2 * hourMs });
    });
  });

  test("a value that a rule refuses leaves the old one", async () => {
    const move = await Move.open();
    await move.quipu.setRule("stock:", { min: 0n });
    await move.redis.run("SET", "stock:1", "4");
    await move.run({ counters: [] });
    await move.redis.run("DECRBY", "stock:1", "5");
    expect(await move.run({ counters: [] })).toMatchObject({
      problems: [{ why: expect.stringContaining("OUTOFBOUNDS") }],
    });
    expect(await move.values("stock:1")).toEqual(["4"]);
  });

  const losses: Readonly<Record<string, (redis: Pipeline) => Promise<unknown>>> = {
    "was flushed": (redis) => redis.run("FLUSHDB"),
    "has evicted keys": async (redis) => {
      await redis.run("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", "1");
      await until(async () => (await redis.run("DBSIZE")) === 0);
      await redis.run("CONFIG", "SET", "maxmemory", "0");
    },
  };

  test.each(Object.entries(losses))(
    "after Redis %s, nothing is subtracted, and every run says so",
    async (what, lose) => {
      const move = await Move.open();
      const options = { counters: ["usage"] };
      await move.redis.run("MSET", "usage", "1000", "unnamed", "50", "later", "70");
      await move.run(options);
      await move.quipu.counter("usage").add(10);
      await lose(move.redis);
      await move.redis.run("MSET", "usage", "1", "unnamed", "1");
      const { conflicts } = await move.run(options);
      expect(conflicts).toMatchObject({ count: 4, first: expect.arrayContaining([expect.stringContaining(what)]) });
      await move.redis.run("MSET", "usage", "3", "later", "1");
      expect(await move.run(options)).toMatchObject({
        added: 1,
        problems: [{ key: "later" }],
        conflicts: { count: 4 },
      });
      expect(await move.values("usage", "unnamed", "later")).toEqual(["1012", "50", "70"]);
      rmSync(conflicts?.file ?? "");
      expect((await move.run(options)).conflicts).toBeUndefined();
    },
  );

  async function otherRedis(...words: readonly string[]): Promise<{ readonly port: number; readonly link: Pipeline }> {
    const started = await startRedis({ arguments: words });
    onTestFinished(() => started.stop());
    const [port = 0] = started.ports;
    const link = await Pipeline.open(parseRedisAddress(`redis://127.0.0.1:${port}`));
    afterTest(() => link.close());
    return { port, link };
  }

  async function sourceAt(port: number): Promise<RedisSource> {
    const source = await RedisSource.open(parseRedisAddress(`redis://127.0.0.1:${port}`));
    afterTest(() => source.close());
    return source;
  }

  const textOf = async (link: Pipeline, ...words: readonly string[]): Promise<string> =>
    replyText(await link.run(...words)) ?? "";

  test("it goes on with the replica that has taken over, and with no other server", async () => {
    const primary = await otherRedis("--repl-diskless-sync-delay", "0");
    const move = await Move.open(primary.port);
    const replica = await otherRedis("--replicaof", "127.0.0.1", String(primary.port));
    await until(async () => (await textOf(primary.link, "INFO", "replication")).includes("state=online"));
    await move.redis.run("SET", "hits", "100");
    await move.run();
    await move.redis.run("INCRBY", "hits", "5");
    await until(async () => (await textOf(replica.link, "GET", "hits")) === "105");
    const source = await sourceAt(replica.port);
    await expect(move.run({ source })).rejects.toThrow(
      `is a replica and may be stale: use its primary, 127.0.0.1:${primary.port}`,
    );
    await replica.link.run("REPLICAOF", "NO", "ONE");
    await replica.link.run("INCR", "hits");
    expect(await move.run({ source })).toMatchObject({ added: 1, conflicts: undefined });
    expect(await move.values("hits")).toEqual(["106"]);
    // The old primary has 105.
    await expect(move.run()).rejects.toThrow("add --same-source");
    expect(await move.run({ isSameSource: true })).toMatchObject({ added: 0, conflicts: { count: 2 } });
    expect(await move.values("hits")).toEqual(["106"]);
  });

  test("a Redis Cluster is read as a whole, so a slot that moves changes nothing", async () => {
    const buses = (await freePorts(2)).map(String);
    const [a, b] = await Promise.all(buses.map((bus) => otherRedis("--cluster-enabled", "yes", "--cluster-port", bus)));
    if (a === undefined || b === undefined) throw new Error("two servers were started");
    await a.link.run("CLUSTER", "ADDSLOTSRANGE", "0", "8191");
    await b.link.run("CLUSTER", "ADDSLOTSRANGE", "8192", "16383");
    await a.link.run("CLUSTER", "MEET", "127.0.0.1", String(b.port), buses[1] ?? "");
    for (const { link } of [a, b])
      await until(async () => (await textOf(link, "CLUSTER", "INFO")).includes("state:ok"), 30_000);
    // The key b is in slot 3300, and the key a in slot 15495.
    const move = await Move.open(a.port);
    await b.link.run("SET", "a", "7");
    await a.link.run("SET", "b", "1000");
    expect(await move.run()).toMatchObject({ created: 2 });
    expect(await move.compare()).toMatchObject({ same: 2 });
    const names = ["a", "b"].map((key) => ({ key: Buffer.from(key) }));
    expect((await move.source.read(names)).map((entry) => Buffer.from(entry?.value ?? []).toString())).toEqual([
      "7",
      "1000",
    ]);
    const [from, to] = [await textOf(a.link, "CLUSTER", "MYID"), await textOf(b.link, "CLUSTER", "MYID")];
    await b.link.run("CLUSTER", "SETSLOT", "3300", "IMPORTING", from);
    await a.link.run("CLUSTER", "SETSLOT", "3300", "MIGRATING", to);
    await a.link.run("MIGRATE", "127.0.0.1", String(b.port), "b", "0", "5000");
    await expect(move.run()).rejects.toThrow("is moving slots");
    for (const { link } of [b, a]) await link.run("CLUSTER", "SETSLOT", "3300", "NODE", to);
    await expect(move.run()).rejects.toThrow("is moving slots");
    await b.link.run("INCR", "b");
    expect(await move.run({ source: await sourceAt(b.port) })).toMatchObject({ added: 1, conflicts: undefined });
    expect(await move.values("a", "b")).toEqual(["7", "1001"]);
  });

  test("a counter that has ended begins anew on both sides", async () => {
    const move = await Move.open();
    const ends = Date.now() + 60_000;
    await move.redis.run("SET", "minute", "40", "PXAT", String(ends));
    await move.run();
    // A minute later, both have deleted it, and Redis has begun the next one.
    await move.quipu.counter("minute").delete();
    await move.redis.run("SET", "minute", "3", "PXAT", String(ends + 60_000));
    await move.quipu.counter("minute").add(2);
    await move.run({ nowMs: async () => ends + 1 });
    expect(await move.quipu.counter("minute").info()).toMatchObject({ value: 5n, expiresAtMs: ends + 60_000 });
  });

  test("rules hold: what they refuse is named, tried again, and counters under ONLYUP arrive", async () => {
    const move = await Move.open();
    await move.quipu.setRule("stock:", { min: 0n });
    await move.quipu.setRule("invoice:", { onlyUp: true });
    await move.redis.run("MSET", "stock:1", "-4", "stock:2", "4", "invoice:2026", "917");
    const report = await move.run();
    expect(report).toMatchObject({ created: 2, problemCount: 1 });
    expect(report.problems).toMatchObject([{ key: "stock:1", why: expect.stringContaining("OUTOFBOUNDS") }]);
    await move.redis.run("INCRBY", "stock:1", "10");
    await move.redis.run("INCR", "invoice:2026");
    // Counters under ONLYUP never expire. The value is added all the same, and only once.
    await move.redis.run("PEXPIREAT", "invoice:2026", "4000000000000");
    const second = await move.run();
    expect(second).toMatchObject({ added: 1, problemCount: 1 });
    expect(second.problems).toMatchObject([
      { key: "invoice:2026", why: expect.stringContaining("expiry"), next: "taken" },
    ]);
    expect(await move.run()).toMatchObject({ added: 0, problemCount: 0 });
    expect(await move.values("stock:1", "stock:2", "invoice:2026")).toEqual(["6", "4", "918"]);
    expect(await move.run({}, `${move.state}-new`)).toMatchObject({ unchanged: 3, problemCount: 0 });
  });

  test("rules hold for fields, too", async () => {
    const move = await Move.open();
    await move.quipu.setRule("stock:", { min: 0n });
    await move.quipu.setRule("invoice:", { onlyUp: true });
    await move.redis.run("HSET", "stock:1", "red", "-4", "blue", "4");
    await move.redis.run("HSET", "invoice:2026", "last", "917");
    const report = await move.run();
    expect(report).toMatchObject({ created: 2, problemCount: 1 });
    expect(report.problems).toMatchObject([{ key: "stock:1 red", why: expect.stringContaining("OUTOFBOUNDS") }]);
    await move.redis.run("HINCRBY", "stock:1", "red", "10");
    expect(await move.run()).toMatchObject({ added: 1, problemCount: 0 });
    expect(await move.compare()).toMatchObject({ same: 3 });
  });

  test("the directory of another import, or another Quipu, is refused", async () => {
    const move = await Move.open();
    await move.redis.run("SET", "a", "1");
    await move.run();
    const open = await ImportDirectory.open(move.state, { database: "0 to 0", match: "" });
    await expect(move.run()).rejects.toMatchObject({ code: "DATA_DIRECTORY_IN_USE" });
    await open.close();
    await expect(ImportDirectory.open(move.state, { database: "0 to 0", match: "b*" })).rejects.toThrow(
      /whose match is "", not "b\*"/,
    );
    const other = await connect(`quipu://127.0.0.1:${(await openTestServer()).port}`);
    afterTest(() => other.close());
    await expect(move.run({ target: other })).rejects.toThrow(/none of the keys that earlier runs copied/);
  });

  test("a comparison names what is missing or differs, also an expiry", async () => {
    const move = await Move.open();
    await move.redis.run("MSET", "a", "1", "b", "2", "c", "3", "d", "4");
    await move.run();
    await move.quipu.counter("a").add(1);
    await move.quipu.counter("b").delete();
    await move.redis.run("PEXPIREAT", "c", "4000000000000");
    const result = await move.compare();
    expect(result).toMatchObject({ compared: 4, same: 1, missing: 1, different: 2, changing: 0 });
    expect(result.differences.toSorted((left, right) => left.key.localeCompare(right.key))).toEqual([
      { key: "a", source: "1", quipu: "2" },
      { key: "b", source: "2", quipu: null },
      { key: "c", source: "expires 2096-10-02T07:06:40.000Z", quipu: "no expiry" },
    ]);
  });
});
