/**
 * Histories of a running server: over HTTP, Redis protocol and on the command line, for users with rights on some keys
 * only.
 */
import path from "node:path";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { until } from "@quipu/testkit/fixtures/until";
import { connect } from "quipudb-client";
import { expect, test } from "vitest";
import { openSecured } from "@quipu/testkit/fixtures/secured-server";

interface Answer {
  readonly value: string | null;
  readonly until: string;
  readonly changes: readonly { readonly change: string; readonly idempotencyKey: string | null }[];
}

test("a user reads why a counter has its value", { timeout: 120_000 }, async () => {
  const archive = path.join(temporaryDirectory(), "archive");
  const server = await openSecured({ archive });
  const token = await server.add("shop", { read: ["stock:"], write: ["stock:"] });
  const shop = await server.client(token);
  await shop("INCRBY", "stock:7", "20");
  await shop("Q.ONCE", "order-1041", "DECRBY", "stock:7", "8");

  // Also what was written a moment ago.
  const [, document] = await server.ask(token, "GET", "/v1/counters/stock%3A7/history");
  const answer = document as Answer;
  expect(answer.value).toBe("12");
  expect(answer.changes.map(({ change, idempotencyKey }) => [change, idempotencyKey])).toEqual([
    ["+20", null],
    ["-8", "order-1041"],
  ]);
  expect((await server.ask(token, "GET", "/v1/counters/visits/history"))[0]).toBe(403);

  const reply = (await shop("Q.HISTORY", "stock:7", "COUNT", "1")) as readonly unknown[];
  expect(reply.slice(0, 4)).toEqual(["value", 12, "held", 0]);
  expect(reply.at(-1)).toEqual([expect.arrayContaining(["change", -8, "idempotency-key", "order-1041"])]);
  expect(await shop("Q.HISTORY", "visits")).toMatch(/^-NOPERM/);
  const client = await connect(`quipu://:${token}@127.0.0.1:${server.respPort}`);
  afterTest(() => client.close());
  const { changes } = await client.counter("stock:7").history();
  expect(changes.map(({ change }) => change)).toEqual([20n, -8n]);
  await expect(client.counter("visits").history()).rejects.toMatchObject({ code: "NOT_PERMITTED" });
  // Arguments of a process have no zero bytes.
  expect((await server.ask(token, "GET", "/v1/counters/stock%3A%00/history"))[1]).toMatchObject({ changes: [] });

  const read = await runCli(["history", "stock:7", "--from", archive, "--output", "json"]);
  expect(read.code, read.stderr).toBe(0);
  const found = JSON.parse(read.stdout) as Answer;
  // The log goes on by itself, for example with the first backup.
  expect(found).toEqual({ ...answer, until: found.until });
  expect(Date.parse(found.until)).toBeGreaterThanOrEqual(Date.parse(answer.until));
});

interface Curve {
  readonly sinceMs: number;
  readonly isReading: boolean;
}

test("the chart of a counter has the day before anybody looked at it", { timeout: 120_000 }, async () => {
  const server = await openSecured({ archive: path.join(temporaryDirectory(), "archive") });
  const token = await server.add("shop", { read: ["stock:"], write: ["stock:"] });
  const shop = await server.client(token);
  await shop("INCRBY", "stock:7", "20");
  const curve = async (): Promise<Curve> =>
    (await server.ask(token, "GET", "/v1/counters/stock%3A7/curve"))[1] as Curve;
  expect((await curve()).isReading).toBe(true);
  await until(async () => !(await curve()).isReading, 60_000);
  expect((await curve()).sinceMs).toBeLessThan(Date.now() - 86_000_000);
});
