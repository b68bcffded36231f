/** Tests `GET /v1/summary`, with its parts merged as the web page merges them. */
import { type Summary, SummaryBuilder } from "@quipu/page";
import { submit } from "@quipu/shard";
import { testApplication } from "@quipu/testkit/fixtures/http-application";
import { shardedReplica } from "@quipu/testkit/fixtures/sharded-replica";
import { expect, onTestFinished, test, vi } from "vitest";
import { adminSecret, openSecured } from "@quipu/testkit/fixtures/secured-server";

const keysOf = (rows: Summary["keys"]): readonly string[] => rows.map(({ key }) => key);

test("each key counts once, over shards, parts and a large slot; listed prefixes are exact although most are left out", async () => {
  const cluster = await shardedReplica();
  const http = await testApplication(cluster.router);
  onTestFinished(() => http.application.close().then(() => cluster.close()));
  const keys = Array.from({ length: 1_200 }, (_, index) => [`a:${100 + (index % 120)}:${index}`, `b:{hall}:${index}`]);
  const add = { type: "add", database: 0, delta: 2n ** 62n + 1n } as const;
  await Promise.all(keys.flat().map((key) => submit(cluster.router, { ...add, key: Buffer.from(key) })));
  const read = async (prefix: string, more = ""): Promise<Summary & { readonly parts: number }> => {
    const builder = new SummaryBuilder(prefix);
    for (let parts = 1, cursor = "0"; ; parts++) {
      const { body } = await http.send("GET", `/v1/summary?count=200&prefix=${prefix}&cursor=${cursor}${more}`);
      const part = body as unknown as Summary & { readonly cursor: string | null };
      builder.merge(part);
      if (part.cursor === null) return { ...builder.summary, parts };
      cursor = part.cursor;
    }
  };
  const totals = (prefix: string, count: number): object => ({ prefix, count, sum: String(add.delta * BigInt(count)) });
  expect(await read("")).toMatchObject({
    total: totals("", 2_400),
    prefixes: [totals("a:", 1_200), totals("b:", 1_200)],
  });
  const { prefixes, parts } = await read("a:");
  expect(prefixes).toMatchObject(Array.from({ length: 50 }, (_, index) => totals(`a:${100 + index}:`, 10)));
  expect(await read("b:{hall}:")).toMatchObject({ total: { count: 1_200 }, parts: 3 });
  expect(parts).toBeGreaterThan(5);
  expect(await read("", "&tag=hall&separator=")).toMatchObject({ total: totals("", 1_200), prefixes: [], parts: 3 });
});

test("however many summaries are in progress, the node starts one scan in a turn of its event loop", async () => {
  const cluster = await shardedReplica();
  const http = await testApplication(cluster.router);
  onTestFinished(() => http.application.close().then(() => cluster.close()));
  const scans = vi.spyOn(cluster.router, "submit").mock.calls;
  const replies = Promise.all(Array.from({ length: 20 }, () => http.send("GET", "/v1/summary")));
  while (scans.length < 20) {
    const before = scans.length;
    await new Promise(setImmediate);
    expect(scans.length - before).toBeLessThanOrEqual(1);
  }
  await replies;
});

test("seats, quotas by their own limit, other types, and a user who sees only its prefixes", async () => {
  const server = await openSecured();
  const admin = await server.client(adminSecret);
  for (const command of [
    "Q.RULE SET seat: MIN 0 MAX 1",
    "Q.RULE SET stock: MIN 0",
    "Q.RULE SET quota: MAX 10",
    "Q.RULE SET quota:large EXACT MAX 1000",
    "MSET seat:free 1 seat:held 1 seat:sold 0 stock:mug 7 quota:small 5 quota:large 400 quota:over 8 text x",
    "Q.RULE SET quota:over EXACT MAX 4",
    "Q.HOLD job 600000 ADD seat:held -1 ADD quota:large 500",
    "HSET hash field 3",
    "Q.RULE SET quota:free EXACT MAX NONE",
    "INCRBY quota:free 1000",
    "Q.RULE SET stock:owed EXACT MIN 1",
    "SET stock:owed 1",
    "Q.RULE SET stock:owed EXACT MIN 3",
  ]) {
    await admin(...command.split(" "));
  }
  const read = async (token: string, prefix: string): Promise<Summary> =>
    (await server.ask(token, "GET", `/v1/summary?prefix=${prefix}`))[1] as Summary;
  const all = await read(adminSecret, "");
  expect(all.prefixes).toMatchObject([
    { prefix: "quota:", kind: "quota", count: 4, sum: "1413", held: "500", left: "105", empty: 1 },
    { prefix: "seat:", kind: "stock", count: 3, sum: "2", held: "1", left: "1", empty: 2 },
    { prefix: "stock:" },
  ]);
  expect(all.total).toMatchObject({ kind: "mixed", sum: null, held: null, left: null });
  expect(all.keys).toMatchObject([
    { key: "hash", value: null },
    { key: "text", value: null },
  ]);
  expect(keysOf(all.nearLimit)).toEqual(["quota:large", "quota:small"]);
  expect(keysOf(all.usedUp)).toEqual(["quota:over", "stock:owed", "seat:held", "seat:sold"]);
  expect(keysOf(all.leastLeft)).toEqual(["stock:mug", "seat:free"]);
  expect((await read(adminSecret, "s*")).total.count).toBe(0);

  const token = await server.add("office", { read: ["quota:s", "stock:"], write: ["stock:m"] });
  const own = await read(token, "");
  expect(own).toMatchObject({ total: { count: 3, sum: null }, keys: [] });
  expect(keysOf([...own.nearLimit, ...own.leastLeft])).toEqual(["quota:small", "stock:mug"]);
  expect(await read(token, "seat:")).toMatchObject({ code: "NOT_PERMITTED" });
});

test("each list continues after its last row, and a quota has the end of its window", async () => {
  const server = await openSecured();
  const admin = await server.client(adminSecret);
  await admin("Q.RULE", "SET", "q", "MAX", "100", "EVERY", "year");
  await admin(
    "MSET",
    ...Array.from({ length: 60 }, (_, at) => [`q${10 + at}`, `${1 + (at >> 2)}`, `p${10 + at}:`, "1"]).flat(),
  );
  const read = async (query: string) => (await server.ask(adminSecret, "GET", `/v1/summary?${query}`))[1] as Summary;
  const { nearLimit } = await read("");
  const last = nearLimit.at(-1);
  expect(Number(last?.windowEndMs)).toBe(Date.UTC(new Date().getUTCFullYear() + 1, 0));
  const next = await read(`after=${last?.key}&afterLeft=${last?.left}&afterLimit=${last?.limit}`);
  expect([next.nearLimit.length, new Set(keysOf([...nearLimit, ...next.nearLimit])).size]).toEqual([10, 60]);
  expect(keysOf((await read("after=q67")).keys)).toEqual(["q68", "q69"]);
  expect((await read("after=p68:")).prefixes).toMatchObject([{ prefix: "p69:" }]);
});
