/** The reseller over HTTP, on a Quipu in memory whose clock the tests move. */
import { once } from "node:events";
import { readFileSync } from "node:fs";
import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { setImmediate } from "node:timers/promises";
import { open, type TestClient } from "quipudb";
import type { CustomerSettings } from "quipudb-client";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import type { Chunk } from "../src/reseller/call.ts";
import { type PaymentEvent, resellerServer } from "../src/reseller/http.ts";

const customer = "acme";
const hourMs = 3_600_000;
const waitMsMax = 10_000;

let quipu: TestClient;
let server: Server;
/** Lets the streams go on that wait at the word `wait`. */
let resume: () => void;
let resumed: Promise<void>;

/** Each number in the prompt is a chunk with that many tokens. */
async function* model(prompt: string): AsyncGenerator<Chunk> {
  for (const word of prompt.split(" ")) {
    if (word === "fail") throw new Error("the model has failed");
    if (word === "wait") await resumed;
    else yield { text: `${word} `, tokens: Number(word) };
    // A real model is slower than a report.
    for (let turn = 0; turn < 30; turn++) await setImmediate();
  }
}

beforeEach(async () => {
  resumed = new Promise((resolve) => (resume = resolve));
  quipu = await open({ memory: true, now: "2027-01-17T12:00Z" });
  server = (await resellerServer(quipu.plans(), model)).listen(0, "127.0.0.1");
  await once(server, "listening");
});
afterEach(async () => {
  resume();
  server.close().closeAllConnections();
  await quipu.close();
});

function call(path: string, body?: string, connection = "close"): Promise<Response> {
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}${path}`;
  return fetch(url, { ...(body !== undefined && { method: "POST", body }), headers: { connection } });
}

const start = (prompt: string, key = "anna", name = customer): Promise<Response> =>
  call(`/completions/${name}/${key}`, prompt);

/** Returns the status, and the streamed text or the names of the limits that refused. */
async function ask(...request: Parameters<typeof start>): Promise<string> {
  const response = await start(...request);
  const text = await response.text();
  // Waits for the pass to finish.
  await quipu.clock.advance(0);
  const shown = response.ok ? text : (JSON.parse(text) as Record<string, string[]>)["violated-policies"]?.join();
  return `${response.status} ${shown}`.trim();
}

async function receive(...events: readonly PaymentEvent[]): Promise<void> {
  for (const event of events) expect((await call("/webhook", JSON.stringify(event))).status).toBe(204);
}

const updated = (settings: CustomerSettings): PaymentEvent => ({ customer, type: "customer.updated", settings });
const paid = (payment: string, tokens: number): PaymentEvent => ({
  customer,
  type: "payment.succeeded",
  payment,
  tokens,
});
const pro = updated({ plan: "pro" });
const credit = (): Promise<bigint> => quipu.counter("api:credit:{acme}").get();
const left = async (limit: string): Promise<bigint | null | undefined> =>
  (await quipu.plans().customer(customer).limits()).limits.find(({ name }) => name === limit)?.left;

test("the API has at most 20 lines", () => {
  const source = readFileSync(new URL("../src/reseller/api.ts", import.meta.url), "utf8");
  expect(source.trimEnd().split("\n").length).toBeLessThanOrEqual(20);
});

test("each API key has its own rate, and a refusal says when to retry", async () => {
  for (let request = 0; request < 20; request++) expect(await ask("1")).toBe("200 1");
  const { status, headers } = await start("1");
  expect([status, headers.get("retry-after"), headers.get("content-type")]).toEqual([
    429,
    "3",
    "application/problem+json",
  ]);
  expect((await start("1", "ben")).headers.get("ratelimit")).toContain('"requests";r=19');
});

test("a caller that leaves pays for what it got, and frees its slot", async () => {
  const closed: Promise<unknown>[] = [];
  server.on("request", (_, response) => closed.push(once(response, "close")));
  const streams = await Promise.all([start("100 wait 50"), start("200 wait 50")]);
  expect(await ask("1")).toBe("429 running");
  await Promise.all(streams.map(async ({ body }) => body?.cancel()));
  await Promise.all(closed);
  resume();
  await vi.waitFor(async () => expect([await left("running"), await left("monthly")]).toEqual([2n, 9_700n]), waitMsMax);
});

test("a model that fails cuts the stream off, and only what it sent is billed", async () => {
  // Otherwise fetch takes the end of the connection for the end of the body.
  const response = await call("/completions/acme/anna", "100 fail", "keep-alive");
  await expect(response.text()).rejects.toThrow("terminated");
  expect([await left("running"), await left("monthly")]).toEqual([2n, 9_900n]);
});

test("a stream stops with the allowance, and an upgrade keeps the usage", async () => {
  expect(await ask("1000 ".repeat(12).trim())).toBe(`200${" 1000".repeat(10)}`);
  expect(await ask("1")).toBe("429 monthly");
  await receive(pro, pro);
  expect(await left("monthly")).toBe(40_000n);
});

test("credit pays beyond the allowance, up to the spend cap", async () => {
  await receive(pro);
  expect([await ask("50000"), await ask("1")]).toEqual(["200 50000", "402 monthly"]);
  await receive(paid("p", 9_000), paid("p", 9_000), updated({ paidMax: { monthly: 2_000 } }));
  expect([await ask("1000 1000 1000"), await ask("1"), await credit()]).toEqual([
    "200 1000 1000",
    "429 monthly",
    7_000n,
  ]);
});

test("a refund takes what is left of a payment, even before it, and a dispute also what was spent", async () => {
  const refunded = (payment: string): PaymentEvent => ({ customer, type: "payment.refunded", payment });
  await receive(pro, refunded("early"), paid("early", 700), paid("p", 5_000));
  await ask("51200");
  await receive(refunded("p"), paid("next", 150));
  expect(await credit()).toBe(150n);
  await receive({ customer, type: "payment.disputed", payment: "p" });
  expect([await credit(), await ask("1")]).toEqual([-1_050n, "402 monthly"]);
});

test("the session ends five hours after its first request", async () => {
  await receive(pro, paid("p", 1_000_000));
  await quipu.clock.advance(hourMs / 2);
  await ask("200000");
  await quipu.clock.advance(5 * hourMs - 1);
  expect(await ask("1")).toBe("429 session");
  await quipu.clock.advance(1);
  expect(await ask("1")).toBe("200 1");
});

test("the provider's cap applies to all customers together", async () => {
  await ask("1000000", "anna", "globex");
  expect(await ask("1")).toBe("429"); // Customers are not told about shared limits.
  await quipu.clock.advance(1_000);
  expect(await ask("1")).toBe("200 1");
});

test("the invoice waits for a stream that runs over the end of the customer's month", async () => {
  await receive(updated({ period: { every: "month", zone: "Europe/Berlin", from: "2027-01-17" } }));
  const invoice = async (): Promise<string | undefined> =>
    (await (await call("/invoices/2027-02")).text()).split(/\r?\n/)[1];
  const row = '"acme",monthly,2027-01-16T23:00:00.000Z,2027-02-16T23:00:00.000Z';
  await quipu.clock.advanceTo("2027-02-16T22:59:59Z");
  const stream = await start("100 wait 50");
  await quipu.clock.advance(2_000);
  expect(await invoice()).toBe(`${row},100,0,0,0,open`);
  resume();
  await stream.text();
  await vi.waitFor(async () => expect(await invoice()).toBe(`${row},150,0,0,0,final`), waitMsMax);
  expect((await call("/invoices/soon")).status).toBe(400);
});
