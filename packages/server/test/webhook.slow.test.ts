/**
 * Warnings of rules reach a webhook: signed, in order, at least once, through failures of the receiver and restarts of
 * the server.
 */
import { createHmac } from "node:crypto";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { lsn } from "@quipu/core";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { Closers } from "@quipu/platform/process/closers";
import { silentLog } from "@quipu/platform/process/log";
import { ControllerMonitor } from "@quipu/shard";
import type { Operation, Warning } from "@quipu/state";
import { openNodeIn } from "@quipu/testkit/fixtures/opened-node";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { TimerClock } from "@quipu/testkit/fixtures/timer-clock";
import { until } from "@quipu/testkit/fixtures/until";
import { connect } from "quipudb-client";
import { expect, test } from "vitest";
import { loadConfiguration } from "../src/config/load.ts";
import { parseWebhookSecrets } from "../src/config/value-types.ts";
import type { QuipuServer } from "../src/node/node.ts";
import { headersOf, Webhook } from "../src/webhook/webhook.ts";

const secrets = [Buffer.alloc(32, 7), Buffer.alloc(24, 9)];

interface Received {
  readonly id: string;
  readonly text: string;
}

/** Answers what `status` says, and checks each signature as the documentation of Standard Webhooks does. */
class Receiver {
  readonly received: Received[] = [];
  /** Signed by somebody else. */
  strangers = 0;
  requests = 0;
  status: (text: string) => number = () => 204;
  #server: Server | undefined;
  port = 0;

  async open(): Promise<void> {
    const server = createServer((request, response) => void this.#answer(request, response));
    this.#server = server;
    await new Promise<void>((resolve) => void server.listen(this.port, "127.0.0.1", resolve));
    this.port = (server.address() as AddressInfo).port;
  }

  async close(): Promise<void> {
    const server = this.#server;
    this.#server = undefined;
    server?.closeAllConnections();
    await new Promise((resolve) => (server === undefined ? resolve(undefined) : server.close(resolve)));
  }

  async #answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const body = Buffer.concat(await request.toArray()).toString();
    this.requests++;
    const { "webhook-id": id, "webhook-timestamp": seconds, "webhook-signature": signatures } = request.headers;
    const expected = secrets.map((secret) => {
      return `v1,${createHmac("sha256", secret)
        .update(`${String(id)}.${String(seconds)}.${body}`)
        .digest("base64")}`;
    });
    if (signatures !== expected.join(" ") || Math.abs(Date.now() / 1000 - Number(seconds)) > 60) this.strangers++;
    const { type, data } = JSON.parse(body) as { type: string; data: Readonly<Record<string, string>> };
    const text = `${data["key"]} ${data["value"]} ${type}`;
    const status = this.status(text);
    if (status < 300) this.received.push({ id: String(id), text });
    response.writeHead(status).end();
  }
}

async function openReceiver(): Promise<Receiver> {
  const receiver = new Receiver();
  await receiver.open();
  afterTest(() => receiver.close());
  return receiver;
}

/** Returns the warnings of a counter that the receiver has accepted, each id once. */
const textsOf = ({ received }: Receiver, key: string): readonly string[] => [
  ...new Map(received.filter(({ text }) => text.startsWith(key)).map(({ id, text }) => [id, text])).values(),
];

test("every warning arrives, though the receiver is away, refuses one, and the server restarts", async () => {
  const directory = temporaryDirectory();
  const receiver = await openReceiver();
  const webhook = { url: `http://127.0.0.1:${receiver.port}/warnings`, secrets };
  let node: QuipuServer | undefined;
  const run = async (commands: readonly (readonly [key: string, value: bigint])[]): Promise<void> => {
    const client = await connect(`quipu://127.0.0.1:${node?.endpoints.resp.port}`);
    await client.setRule("stock:", { max: 100, warnBelow: 10, warnAbove: "90%" });
    for (const [key, value] of commands) await client.counter(key).set(value);
    await client.close();
  };
  const metric = async (name: string): Promise<number> => {
    const text = await (await fetch(`http://127.0.0.1:${node?.endpoints.http.port}/metrics`)).text();
    return Number(
      text
        .split("\n")
        .find((line) => line.startsWith(`${name} `))
        ?.split(" ")[1],
    );
  };
  afterTest(() => node?.close());

  node = await openNodeIn(directory, { webhook: webhook.url, webhookSecrets: webhook.secrets });
  receiver.status = (text) => (text.startsWith("stock:bad") ? 400 : 204);
  await run([
    ["stock:bad", 5n],
    ["stock:1", 9n],
    ["stock:1", 50n],
    ["stock:1", 8n],
    ["other", 1n],
  ]);
  // The refused one does not delay the others.
  await until(() => receiver.received.length === 2);
  expect(textsOf(receiver, "stock:1")).toEqual(["stock:1 9 counter.below", "stock:1 8 counter.below"]);

  await receiver.close();
  await run([
    ["stock:1", 95n],
    ["stock:2", 1n],
  ]);
  await until(async () => (await metric('quipu_webhook_attempts_total{result="failed"}')) > 1);
  expect(await metric("quipu_webhook_pending_warnings")).toBeGreaterThanOrEqual(3);
  await node.close();
  node = await openNodeIn(directory, { webhook: webhook.url, webhookSecrets: webhook.secrets });
  await run([["stock:1", 2n]]);
  receiver.status = () => 204;
  await receiver.open();
  await until(() => new Set(receiver.received.map(({ id }) => id)).size === 6);
  expect(textsOf(receiver, "stock:1")).toEqual([
    "stock:1 9 counter.below",
    "stock:1 8 counter.below",
    "stock:1 95 counter.above",
    "stock:1 2 counter.below",
  ]);
  expect(textsOf(receiver, "stock:b")).toEqual(["stock:bad 5 counter.below"]);
  await until(async () => (await metric("quipu_webhook_pending_warnings")) === 0);

  // Nothing comes again after a further restart.
  const { requests } = receiver;
  await node.close();
  node = await openNodeIn(directory, { webhook: webhook.url, webhookSecrets: webhook.secrets });
  await run([["stock:3", 3n]]);
  await until(() => textsOf(receiver, "stock:3").length === 1);
  expect(receiver.requests).toBe(requests + 1);
  expect(receiver.strangers).toBe(0);
});

test("closing does not wait for a log without a majority", async () => {
  const receiver = await openReceiver();
  const warning: Warning = {
    ...{ position: { lsn: lsn(1), index: 0 }, database: 0, key: Buffer.from("stock:1") },
    ...{ atMs: 0, end: "below", limit: 10, value: 9 },
  };
  const after = (): readonly Warning[] => [warning];
  const warnings = { after, afterRecord: after, size: 1, deliveredUpTo: { lsn: lsn(0), index: 0 } };
  const noted: Operation[] = [];
  const webhook = new Webhook({
    ...{ url: `http://127.0.0.1:${receiver.port}/`, secrets, clock: new NodeClock(), log: silentLog },
    led: () => new Map([[0, { logTimeMs: 0, warnings }]]),
    submit(operation) {
      noted.push(operation);
      return new Promise(() => undefined);
    },
  });
  await until(() => noted.length > 0);
  const closers = new Closers();
  closers.add("the webhook", () => webhook.close());
  await closers.closeAll();
  expect(noted).toMatchObject([{ type: "deliverWarnings", upTo: warning.position }]);
});

test("a request that gets no answer is given up, and the warning is sent again", async () => {
  let requests = 0;
  const server = createServer((_, response) => void (++requests > 1 && response.writeHead(204).end()));
  await new Promise<void>((resolve) => void server.listen(0, "127.0.0.1", resolve));
  afterTest(() => server.close().closeAllConnections());
  const warning: Warning = {
    ...{ position: { lsn: lsn(1), index: 0 }, database: 0, key: Buffer.from("stock:1") },
    ...{ atMs: 0, end: "below", limit: 10, value: 9 },
  };
  const after = (): readonly Warning[] => [warning];
  const warnings = { after, afterRecord: after, size: 1, deliveredUpTo: { lsn: lsn(0), index: 0 } };
  const clock = new TimerClock();
  const monitor = new ControllerMonitor(clock, () => undefined);
  const webhook = new Webhook({
    monitor,
    ...{ url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/`, secrets, clock, log: silentLog },
    led: () => new Map([[0, { logTimeMs: 0, warnings }]]),
    submit: () => new Promise(() => undefined),
  });
  afterTest(() => webhook.close());
  await until(() => requests === 1);
  // A timer of the clock, which the garbage collector cannot take.
  expect(clock.runOut(15_000)).toBe(1);
  await until(() => webhook.delivered === 1);
  expect(webhook.failed).toBe(1);
  const lastError = expect.stringContaining("did not accept a warning: no response within 15 s");
  expect(monitor.status).toMatchObject([{ name: "webhook", failures: 1, lastError }]);
});

test("the signature is that of Standard Webhooks", () => {
  const message = { id: "msg_loFOjxBNrRLzqYUf", body: '{"event_type":"ping","data":{"success":true}}' };
  const given = "whsec_plJ3nmyCDGBKInavdOK15jsl whsec_plJ3nmyCDGBKInavdOK15jsl\n";
  expect(() => parseWebhookSecrets(given, "here")).toThrow(
    /^here: a secret must be whsec_ followed by 24 to 64 random bytes/,
  );
  // The example has a shorter secret than the standard allows.
  const secret = Buffer.from("plJ3nmyCDGBKInavdOK15jsl", "base64");
  expect(headersOf(message, 1_731_705_121_900, [secret])).toEqual({
    "content-type": "application/json",
    "webhook-id": message.id,
    "webhook-timestamp": "1731705121",
    "webhook-signature": "v1,rAvfW3dJ/X/qxhsaXPOyyCGmRKsaKWcsNccKXlIktD0=",
  });
});

test("a URL needs a secret, and a secret a URL", () => {
  const secret = `whsec_${Buffer.alloc(32, 1).toString("base64")}`;
  const load = (url: string | undefined, text: string | undefined): ReturnType<typeof loadConfiguration> =>
    loadConfiguration({
      flags: { data: "x", ...(url === undefined ? {} : { webhook: url }) },
      environment: { QUIPU_WEBHOOK_SECRET: text },
    });
  expect(load("https://shop.example.com/w", `${secret}\n${secret}`)).toMatchObject({
    webhook: "https://shop.example.com/w",
    webhookSecrets: [Buffer.alloc(32, 1), Buffer.alloc(32, 1)],
  });
  expect(load(undefined, undefined).webhook).toBeUndefined();
  expect(() => load("https://shop.example.com/w", undefined)).toThrow("--webhook requires --webhook-secret-file");
  expect(() => load(undefined, secret)).toThrow("QUIPU_WEBHOOK_SECRET: requires --webhook");
  expect(() => load("shop.example.com", secret)).toThrow("expected a URL without a user name, such as https://");
  expect(() => load("https://me:x@shop.example.com", secret)).toThrow("without a user name");
  expect(() => load("https://shop.example.com", "secret")).toThrow("openssl rand -base64 32");
});
