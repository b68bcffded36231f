/** Leases on real processes, across a split and a restore. */
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { type Client, connect } from "quipudb-client";
import { expect, onTestFinished, test } from "vitest";

const customers = ["a", "b", "c", "d"];
const poolKey = "api:pool:{:shared}";
const [included, credit, pool] = [50, 1_000_000, 10_000_000];

async function start(dataDirectory: string) {
  const server = await ChildServer.start({ dataDirectory, startTimeoutMs: 60_000 });
  onTestFinished(() => server.killNow());
  const client = await connect(server.url, { connectTimeoutMs: 60_000 });
  onTestFinished(() => client.close({ timeoutMs: 1 }));
  return { server, client };
}

async function quipu(...words: readonly string[]): Promise<void> {
  const { code, stderr } = await runCli(words);
  expect(code, stderr).toBe(0);
}

async function booksOf(client: Client) {
  const rows = await client.plans().usage();
  const sum = (field: "included" | "paid" | "unconfirmed"): number =>
    rows.reduce((total, row) => total + Number(row[field]), 0);
  const credits = await client.getMany(customers.map((customer) => `api:credit:{${customer}}`));
  return {
    billed: sum("included") + sum("paid"),
    unconfirmed: sum("unconfirmed"),
    unpaid: credits.reduce((total, left) => total + credit - Number(left), 0) - sum("paid"),
    pool: Number(await client.counter(poolKey).get()),
  };
}

test("open leases survive a split, and are charged in a restored copy", { timeout: 180_000 }, async () => {
  const root = temporaryDirectory();
  const { server, client } = await start(path.join(root, "data"));
  // oxlint-disable-next-line unicorn/no-thenable -- The plans file has this field.
  const monthly = { meter: "requests", included, then: "credit", every: "year" } as const;
  const shared = { pool: { meter: "requests", max: pool } };
  await client.plans().apply({ default: "pro", plans: { pro: { monthly } }, shared });
  for (const customer of customers) await client.counter(`api:credit:{${customer}}`).grant("first", credit);

  const busy = await connect(server.url);
  let [admitted, isOver] = [0, false];
  const serving = customers.map(async (customer) => {
    for (; !isOver; await sleep(5)) {
      const options = { local: true, timeoutMs: 30_000 };
      const { allowed } = await busy.plans().admit(customer, { requests: 1 }, options);
      admitted += Number(allowed);
    }
  });
  const leases = async (): Promise<number> => (await client.holds({ owner: "lease" })).length;
  await expect.poll(leases, { timeout: 30_000 }).toBeGreaterThanOrEqual(customers.length);
  const endpoint = ["--endpoint", server.httpUrl];
  await quipu("shards", "split", "0", ...endpoint);
  const before = admitted;
  await quipu("backup", "create", "--to", path.join(root, "backups"), ...endpoint);
  isOver = true;
  await Promise.all(serving);
  await busy.close({ timeoutMs: 60_000 });
  expect(await booksOf(client)).toEqual({ billed: admitted, unconfirmed: 0, unpaid: 0, pool: admitted });

  await quipu("restore", "--from", path.join(root, "backups"), "--data", path.join(root, "restored"));
  const copy = (await start(path.join(root, "restored"))).client;
  await expect.poll(async () => (await copy.counter(poolKey).info()).adding, { timeout: 30_000 }).toBe(0n);
  const books = await booksOf(copy);
  expect(books.unconfirmed).toBeGreaterThan(0);
  expect(books.billed + books.unconfirmed).toBeGreaterThanOrEqual(before);
  expect(books).toMatchObject({ unpaid: 0, pool: books.billed + books.unconfirmed });
});
