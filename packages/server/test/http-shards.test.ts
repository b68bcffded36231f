/** POST /v1/transactions with several shards: an idempotency key is valid for the whole cluster. */
import type { NodeStatus } from "@quipu/cluster";
import { QuipuError } from "@quipu/core";
import { silentLog } from "@quipu/platform/process/log";
import { submit } from "@quipu/shard";
import type { OutcomeValue } from "@quipu/state";
import { type ShardedReplica, shardedReplica } from "@quipu/testkit/fixtures/sharded-replica";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { HttpApplication } from "../src/http/application.ts";
import { createHttpApplication } from "../src/http/http-server.ts";
import { Metrics } from "../src/metrics/metrics.ts";
import { Users } from "../src/users/users.ts";

let cluster: ShardedReplica;
let application: HttpApplication;

beforeAll(async () => {
  cluster = await shardedReplica();
  application = await createHttpApplication({
    replica: cluster.router,
    users: new Users([]),
    status: () => ({}) as NodeStatus,
    metrics: new Metrics(),
    operate: () => Promise.reject(new QuipuError("INVALID_ARGUMENT", "not asked here")),
    transactions: () => undefined,
    backup: () => undefined,
    log: silentLog,
  });
});

afterAll(async () => {
  await application.close();
  cluster.close();
});

/** Adds 1 to each counter. */
async function addTo(
  idempotencyKey: string,
  keys: readonly string[],
): Promise<{ readonly status: number; readonly body: unknown }> {
  const operations = keys.map((key) => ({ type: "add", key, delta: "1" }));
  const headers = { "idempotency-key": idempotencyKey };
  const payload = { operations };
  const response = await application.inject({ method: "POST", url: "/v1/transactions", headers, payload });
  return { status: response.statusCode, body: response.json() };
}

async function valueOf(key: string): Promise<OutcomeValue> {
  const { outcome } = await submit(cluster.router, { type: "get", database: 0, key: new TextEncoder().encode(key) });
  return outcome;
}

test("of requests for different counters with the same key, only the first is executed", async () => {
  // One counter each, or two that are usually on different shards.
  const sets = Array.from({ length: 24 }, (_, at) => (at % 2 === 0 ? [`a${at}`] : [`b${at}`, `c${at}`]));
  const replies = await Promise.all(sets.map((keys) => addTo("order-1", keys)));
  const done = sets.filter((_, at) => replies[at]?.status === 200);
  expect(done).toHaveLength(1);
  for (const [at, { status, body }] of replies.entries()) {
    if (status !== 200) expect(body).toMatchObject({ status: 422, code: "IDEMPOTENCY_MISMATCH", outcome: "definite" });
    const value = status === 200 ? { type: "integer", value: 1 } : { type: "nil" };
    for (const key of sets[at] as readonly string[]) expect(await valueOf(key)).toEqual(value);
  }
  const [keys] = done;
  const again = await addTo("order-1", keys as readonly string[]);
  expect(again.body).toEqual({ results: (keys as readonly string[]).map((key) => ({ key, value: "1" })) });
});

test("finds a reply that Q.ONCE has stored", async () => {
  const operations = ["early", "early-too"].map((key) => ({ type: "add", ...named(key), delta: 1 }) as const);
  const command = { type: "transaction", watches: [], conditions: [], atomicity: "all", operations } as const;
  const id = new TextEncoder().encode("order-2");
  await submit(cluster.router, { type: "once", id, retentionMs: 1_000_000, bornAtMs: null, command });
  const results = ["early", "early-too"].map((key) => ({ key, value: "1" }));
  expect((await addTo("order-2", ["early", "early-too"])).body).toEqual({ results });
  expect(await valueOf("early")).toEqual({ type: "integer", value: 1 });
});

function named(key: string): { readonly database: number; readonly key: Uint8Array } {
  return { database: 0, key: new TextEncoder().encode(key) };
}
