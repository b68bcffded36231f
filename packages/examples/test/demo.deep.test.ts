/** A short version of the demo: kills, restarts, pauses, compares. */
import path from "node:path";
import { existsSync, writeFileSync } from "node:fs";
import { postgresMissing, startPostgres } from "@quipu/processes";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import pg from "pg";
import { afterAll, expect, onTestFinished, test } from "vitest";
import { runBudgets } from "../src/budgets.ts";
import { runDatastore } from "../src/datastore.ts";
import { DemoResources, type DemoResult, runDemo } from "../src/demo.ts";
import { runDisaster } from "../src/disaster.ts";

const opened: DemoResources[] = [];
afterAll(() => {
  for (const resources of opened) resources.dispose();
});

async function demo(
  input?: string,
  isTour = false,
): Promise<{ readonly result: DemoResult; readonly printed: string }> {
  const resources = new DemoResources();
  opened.push(resources);
  const printed: string[] = [];
  const output = { write: (text: string) => printed.push(text) };
  const options = { hits: 2000, seed: 1, output, isTour };
  const result = await runDemo(input === undefined ? options : { ...options, input }, resources);
  resources.dispose();
  expect(existsSync(resources.directory)).toBe(false);
  expect(result.differences).toEqual([]);
  expect(result.surplusKeys, "surplus keys").toBe(0);
  return { result, printed: printed.join("") };
}

test("2,000 generated hits through a kill, a restart and a pause: every counter equal", async () => {
  const { result, printed } = await demo();
  expect(result).toMatchObject({ hits: 2000, linesRefused: 0 });
  expect(result.events.map(({ what }) => what.replaceAll(/n\d/g, "nX"))).toEqual([
    "kill -9 nX, the leader",
    "nX restarts",
    "SIGSTOP pauses nX, the new leader, for 3 s",
  ]);
  for (const { afterHits } of result.events) expect(afterHits).toBeLessThan(2000);
  expect(result.counters).toBeGreaterThan(500);
  expect(result.topPaths[0]).toMatchObject({ path: "/", found: result.topPaths[0]?.expected });
  expect(printed).toMatch(/^watch it in a browser: http:\/\/127\.0\.0\.1:\d+\/\n/);
  expect(printed.match(/longest time without a successful write/g)).toHaveLength(3);
});

test(
  "the tour switches engines, and moves into each datastore: every counter equal",
  { timeout: 300_000 },
  async () => {
    const { result } = await demo(undefined, true);
    const skipped = process.env["CI"] === undefined ? result.leftOut.map((text) => text.split(" ")[0]) : [];
    expect(result.events.map(({ what }) => / (?:in)?to (\S+)( automatically)?$/.exec(what)?.[1])).toEqual(
      ["raft", "multi-paxos", "raft", "PostgreSQL", "etcd", "ZooKeeper"].filter((name) => !skipped.includes(name)),
    );
    for (const { afterHits } of result.events) expect(afterHits).toBeLessThan(2000);
  },
);

test("a cluster whose disks are deleted is restored from its archive", async () => {
  const resources = new DemoResources();
  opened.push(resources);
  const options = { articles: 10, shards: 3, saleMs: 14_000, seed: 1, output: { write: () => true } };
  const { sales, restored, differences } = await runDisaster(options, resources);
  expect(differences).toEqual([]);
  expect(restored).toBeGreaterThan(0);
  expect(restored).toBeLessThanOrEqual(sales + 16);
});

test.skipIf(postgresMissing() !== undefined)(
  "a cluster in the user's PostgreSQL loses all its nodes, is exact, and leaves nothing there",
  { timeout: 300_000 },
  async () => {
    const postgres = await startPostgres();
    onTestFinished(() => postgres.stop());
    const [url] = postgres.endpoints;
    const resources = new DemoResources();
    opened.push(resources);
    const result = await runDatastore({ url, seed: 1, output: { write: () => true } }, resources);
    expect(result).toMatchObject({ failures: [], differences: [] });
    expect(result.counters).toBeGreaterThan(100);
    await resources.removeDatabase?.();
    const client = new pg.Client(url);
    await client.connect();
    const { rows } = await client.query("SELECT nspname FROM pg_namespace WHERE nspname LIKE 'quipu%'");
    await client.end();
    expect(rows).toEqual([]);
  },
);

test("jobs over the end of a period and of their grants: the ledger agrees", async () => {
  const resources = new DemoResources();
  opened.push(resources);
  const { invoices, changes, faults } = await runBudgets(
    { customers: 1_000, shards: 3, seed: 1, output: { write: () => true } },
    resources,
  );
  expect(faults).toEqual([]);
  for (const [what, count] of Object.entries({ invoices: invoices.length, ...changes }))
    expect(count, what).toBeGreaterThan(0);
});

test("a user's file with invalid lines", async () => {
  const line = (client: number, target: string): string =>
    `10.0.0.${client} - - [17/May/2015:10:05:03 +0000] "GET ${target} HTTP/1.1" 200 5 "-" "-"`;
  const lines = Array.from({ length: 400 }, (_, index) => line(index % 9, `/${index % 13}`));
  lines[17] = "not a line of a log";
  const file = path.join(temporaryDirectory(), "access.log");
  writeFileSync(file, lines.join("\n"));
  const { result } = await demo(file);
  expect(result).toMatchObject({ hits: 399, linesRefused: 1 });
  expect(result.counters).toBe(9 + 13 + 1);
});
