/**
 * Two servers of a cluster in a real etcd have a webhook: one sends the warnings, and the other goes on
 * when it is gone.
 */
import path from "node:path";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { etcdMissing, freePort, startEtcd } from "@quipu/processes";
import { openNodeIn } from "@quipu/testkit/fixtures/opened-node";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { until } from "@quipu/testkit/fixtures/until";
import { connect } from "quipudb-client";
import { expect, test } from "vitest";
import { loadConfiguration } from "../src/config/load.ts";

/** Long enough for a busy machine. */
const timeoutMs = 90_000;

test.skipIf(etcdMissing() !== undefined)("each warning comes from one server", { timeout: 300_000 }, async () => {
  const received: string[] = [];
  const receiver = createServer((request, response) => {
    void request.toArray().then((parts) => {
      const { data } = JSON.parse(Buffer.concat(parts).toString()) as { data: { key: string; value: string } };
      received.push(`${data.key} ${data.value}`);
      response.writeHead(204).end();
    });
  });
  await new Promise<void>((resolve) => void receiver.listen(0, "127.0.0.1", resolve));
  afterTest(() => void receiver.close());
  const etcd = await startEtcd();
  afterTest(() => etcd.stop());
  const directory = temporaryDirectory();
  const url = `http://127.0.0.1:${(receiver.address() as AddressInfo).port}/`;
  const open = async (name: string): ReturnType<typeof openNodeIn> => {
    const flags = { datastore: `etcd://${new URL(etcd.endpoints[0] ?? "").host}`, advertise: "127.0.0.1" };
    const { cluster, datastore, service } = loadConfiguration({
      flags: { ...flags, "peer-port": await freePort() },
      environment: {},
    });
    const webhook = { webhook: url, webhookSecrets: [Buffer.alloc(32, 7)] };
    return await openNodeIn(path.join(directory, name), { cluster, datastore, service, init: true, ...webhook });
  };
  const [one, two] = [await open("one"), await open("two")];
  const nodes = new Set([one, two]);
  afterTest(async () => void (await Promise.all([...nodes].map((node) => node.close()))));
  const attemptsOf = async ({ endpoints }: typeof one): Promise<number> => {
    const text = await (await fetch(`http://127.0.0.1:${endpoints.http.port}/metrics`)).text();
    return Number(/^quipu_webhook_attempts_total\{result="delivered"\} (\d+)$/m.exec(text)?.[1]);
  };
  const setAll = async (node: typeof one, value: bigint): Promise<readonly string[]> => {
    const client = await connect(`quipu://127.0.0.1:${node.endpoints.resp.port}`);
    await client.setRule("stock:", { warnBelow: 10 });
    const keys = Array.from({ length: 10 }, (_, index) => `stock:${index}`);
    for (const key of keys) {
      await client.counter(key).set(50n);
      await client.counter(key).set(value);
    }
    await client.close();
    return keys.map((key) => `${key} ${value}`);
  };

  const first = await setAll(one, 5n);
  await until(() => received.length >= first.length, timeoutMs);
  const attempts = await Promise.all([attemptsOf(one), attemptsOf(two)]);
  expect(new Set(attempts)).toEqual(new Set([0, first.length]));
  const [sender, other] = attempts[0] === 0 ? [two, one] : [one, two];
  nodes.delete(sender);
  await sender.close();
  const second = await setAll(other, 4n);
  await until(() => new Set(received).size === first.length + second.length, timeoutMs);
  expect(new Set(received)).toEqual(new Set([...first, ...second]));
});
