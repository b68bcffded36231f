/** The reseller, on a Quipu in memory whose clock the tests move. */
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { open, type TestClient } from "quipudb";
import { afterEach, beforeEach, expect, onTestFinished, test } from "vitest";
import { resellerServer } from "../src/reseller/http.ts";
import {
  type Chunk,
  complete,
  handleEvent,
  type PaymentEvent,
  setUp,
  writeInvoices,
} from "../src/reseller/reseller.ts";

const customer = "acme";
const created = { customer, type: "customer.created", zone: "Europe/Berlin", billingDay: "2027-01-17" } as const;
const paid = (payment: string, tokens: number): PaymentEvent => ({
  customer,
  type: "payment.succeeded",
  payment,
  tokens,
});
const refunded = (payment: string): PaymentEvent => ({ customer, type: "payment.refunded", payment });
const pro = { customer, type: "plan.changed", plan: "pro", version: 2 } as const;
const scale = { ...pro, plan: "scale", version: 3 } as const;

const [startMs, endMs] = [Date.parse("2027-01-17T00:00+01:00"), Date.parse("2027-02-17T00:00+01:00")];
const february = { afterMs: Date.parse("2027-02-01"), untilMs: Date.parse("2027-03-01") };

let quipu: TestClient;

beforeEach(async () => {
  quipu = await open({ memory: true, now: "2027-01-17T12:00Z" });
  await setUp(quipu);
});
afterEach(() => quipu.close());

async function receive(...events: readonly PaymentEvent[]): Promise<void> {
  for (const event of events) await handleEvent(quipu, event);
}

async function* answerOf(chunks: number, tokens: number): AsyncGenerator<Chunk> {
  for (let sent = 0; sent < chunks; sent++) yield { text: "word", tokens };
}

const start = (chunks: number, tokens: number, apiKey = "anna"): AsyncGenerator<Chunk> =>
  complete(quipu, { customer, apiKey }, answerOf(chunks, tokens));

/** Reads a stream until it ends or is refused. Returns the tokens that it has delivered. */
async function read(stream: AsyncIterable<Chunk>): Promise<number> {
  let tokens = 0;
  try {
    for await (const chunk of stream) tokens += chunk.tokens;
  } catch (error) {
    expect(error).toMatchObject({ code: "OUT_OF_BOUNDS" });
  }
  return tokens;
}

const credit = (): Promise<bigint | null> => quipu.counter("credit:{acme}").available();

function orders<Item>(items: readonly Item[]): readonly (readonly Item[])[] {
  if (items.length === 0) return [[]];
  return items.flatMap((item) => orders(items.filter((each) => each !== item)).map((rest) => [item, ...rest]));
}

test("messages have the same result in any order, and if each comes again days later", async () => {
  const all = orders([created, pro, scale, paid("p", 500), refunded("p")]).map((events, number) => ({
    keys: [`credit:{${number}}`, `use:{${number}}`],
    events: [...events, paid("kept", 70)].map((event) => ({ ...event, customer: String(number) })),
  }));
  for (let delivery = 0; delivery < 2; delivery++) {
    await Promise.all(all.map(({ events }) => receive(...events)));
    for (const { keys } of all) expect(await quipu.available(keys)).toEqual([70n, 100_000n]);
    await quipu.clock.advance(3 * 86_400_000);
  }
});

test("a refund takes what is left of that payment, and a dispute also what was spent", async () => {
  await receive(created, paid("first", 1_000), paid("second", 5_000));
  await read(start(3, 400));
  await receive(refunded("second"), paid("third", 150));
  expect(await credit()).toBe(150n);
  await receive({ customer, type: "payment.disputed", payment: "second" });
  expect([await credit(), await read(start(1, 1))]).toEqual([-50n, 0]);
});

test("an upgrade in the middle of the month gives the new limit once", async () => {
  await receive(created, pro, paid("p", 1_000_000));
  expect(await read(start(99, 10_000))).toBe(50_000);
  await quipu.clock.advanceTo("2027-02-01");
  await receive(scale, pro, created);
  expect(await read(start(99, 10_000))).toBe(50_000);
  await quipu.clock.advanceTo(endMs);
  expect(await read(start(99, 10_000))).toBe(100_000);
});

test("streams at the same time stop with the credit, and are charged for what they have delivered", async () => {
  await receive(created, paid("p", 1_000));
  const delivered = await Promise.all([start(99, 30), start(99, 30), start(99, 30)].map(read));
  const left = 1_000 - delivered.reduce((sum, tokens) => sum + tokens);
  expect([left >= 0 && left < 300, await credit()]).toEqual([true, BigInt(left)]);
});

test("a caller that leaves pays for what it got, and a dead process loses only its last step", async () => {
  await receive(created, paid("p", 1_000));
  const [left, dead] = [start(99, 50), start(99, 50)];
  for (let chunk = 0; chunk < 3; chunk++) await Promise.all([left.next(), dead.next()]);
  await left.return(undefined);
  await quipu.clock.advance(600_000);
  expect(await credit()).toBe(1_000n - 150n - 100n);
});

test("the invoice waits for a stream that runs over the end of the month", async () => {
  await receive(created, paid("p", 5_000));
  await read(start(2, 300, "ben"));
  await quipu.clock.advanceTo(endMs - 1_000);
  const stream = start(5, 50);
  await stream.next();
  await quipu.clock.advanceTo(endMs + 1_000);
  expect(await writeInvoices(quipu, february)).toEqual({ invoices: [], waiting: [customer] });
  await read(stream);
  // What the stream reserved after midnight counts for the next month.
  const invoice = { customer, startMs, endMs, tokens: 700, tokensByApiKey: { anna: 100, ben: 600 } };
  expect(await writeInvoices(quipu, february)).toEqual({ invoices: [invoice], waiting: [] });
  await quipu.clock.advanceTo("2027-12-01");
  expect((await writeInvoices(quipu, {})).invoices).toMatchObject([invoice, { startMs: endMs, tokens: 150 }]);
});

test("over HTTP, from the first payment to the invoice", async () => {
  const server = resellerServer(quipu, (prompt) => answerOf(Number(prompt), 100)).listen(0, "127.0.0.1");
  onTestFinished(() => server.close().closeAllConnections());
  await once(server, "listening");
  const call = async (path: string, body?: object | number): Promise<readonly [number, string]> => {
    const request = body === undefined ? {} : { method: "POST", body: JSON.stringify(body) };
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}${path}`;
    const response = await fetch(url, { ...request, headers: { connection: "close" } });
    return [response.status, await response.text()];
  };
  expect(await call("/webhook", created)).toEqual([204, ""]);
  expect((await call("/completions/acme/anna", 1))[0]).toBe(402);
  await call("/webhook", paid("p", 20_000));
  const [status, lines] = await call("/completions/acme/anna", 101);
  expect([status, lines.split("\n").slice(99, -1)]).toEqual([
    200,
    ['{"text":"word","tokens":100}', expect.stringContaining("use:{acme} is at 10000")],
  ]);
  expect((await call("/completions/acme/anna", 1))[0]).toBe(429);
  await quipu.clock.advanceTo(february.untilMs);
  const [, invoices] = await call("/invoices?after=2027-02-01&until=2027-03-01");
  expect(JSON.parse(invoices)).toMatchObject({ invoices: [{ customer, tokens: 10_000 }] });
  expect((await call("/invoices"))[0]).toBe(400);
});
