/** Clients, events, webhooks and the tools of operators, on a cluster in a real PostgreSQL behind PgBouncer. */
import { writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import path from "node:path";
import { json } from "node:stream/consumers";
import { pgBouncerMissing, postgresMissing, startPgBouncer, startPostgres } from "@quipu/processes";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { Cluster } from "ioredis";
import { expect, onTestFinished, test } from "vitest";
import { admin, Nodes, timeoutMs } from "./datastore-processes.ts";

const directory = temporaryDirectory();
const patiently = { timeout: timeoutMs, interval: 100 };
const keys = Array.from({ length: 30 }, (_, at) => `stock:${at}`);

/** Starts a receiver of webhooks. `got` has the key and the value of each warning so far. */
async function receiver(): Promise<{ readonly url: string; readonly secretFile: string; readonly got: Set<string> }> {
  const got = new Set<string>();
  const server = createServer((request, response) => {
    void json(request).then((body) => {
      const { data } = body as { readonly data: { readonly key: string; readonly value: string } };
      got.add(`${data.key} ${data.value}`);
      response.end();
    }, String);
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  onTestFinished(() => server.close().closeAllConnections());
  const secretFile = path.join(directory, "webhook.secret");
  writeFileSync(secretFile, `whsec_${Buffer.alloc(32, 5).toString("base64")}\n`, { mode: 0o600 });
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/`, secretFile, got };
}

const missing = postgresMissing() ?? pgBouncerMissing();

test.skipIf(missing !== undefined)("it is the whole product", { timeout: 4 * timeoutMs }, async () => {
  const [postgres, webhook] = [await startPostgres(), await receiver()];
  onTestFinished(() => postgres.stop());
  const bouncer = await startPgBouncer(postgres.ports[0] as number);
  onTestFinished(() => bouncer.stop());
  const url = `postgres://postgres@127.0.0.1:${bouncer.port}/postgres?schema=shop`;
  const settings = ["--shards", "3", "--webhook", webhook.url];
  const everywhere = ["--webhook-secret-file", webhook.secretFile];
  const nodes = await Nodes.create(url.replace("@", ":hidden@"), 3, settings, everywhere);
  await nodes.ask({ type: "planner", isPaused: true });
  await nodes.start("n2");
  await nodes.ask({ type: "moveShard", shard: 1, to: ["n2"] });
  await nodes.ask({ type: "moveShard", shard: 2, to: ["n1"] });
  await nodes.untilReady("n1", "n2");

  // A Redis Cluster client finds both leaders, and a watcher gets the changes of all shards.
  const client = await nodes.connect();
  await client.setRule("stock:", { warnBelow: 100 });
  const redis = new Cluster([{ host: "127.0.0.1", port: nodes.server("n1").clusterPort }], {
    redisOptions: { password: admin.QUIPU_TOKEN },
  });
  redis.on("error", () => undefined);
  onTestFinished(() => redis.disconnect());
  await Promise.all(keys.map((key) => redis.set(key, 200)));
  const ports = ["n1", "n2"].map((name) => nodes.server(name).clusterPort);
  expect(new Set(redis.nodes("master").map(({ options }) => options.port))).toEqual(new Set(ports));
  const [seen, ending] = [new Map<string, unknown>(), new AbortController()];
  onTestFinished(() => ending.abort());
  void (async () => {
    for await (const event of client.watch({ prefix: "stock:", signal: ending.signal }))
      if (event.type === "change") seen.set(event.key, event.value);
  })().catch(() => undefined);
  const setAll = (value: bigint): Promise<unknown> => Promise.all(keys.map((key) => client.counter(key).set(value)));
  const seenValues = (): readonly unknown[] => keys.map((key) => seen.get(key));
  await expect.poll(() => setAll(300n).then(seenValues), patiently).toEqual(keys.map(() => 300n));

  const cli = (...words: readonly string[]) => runCli([...words, "--endpoint", nodes.endpoint], admin);
  const { stdout } = await cli("status");
  expect(stdout).toMatch(/^The cluster is accepting writes, but shards 1, 2 have only one replica/);
  expect(stdout).toContain(url);
  expect(stdout + nodes.server("n1").log).not.toMatch(/hidden|vote|majority|\bterm\b/);
  expect((await cli("engine", "list")).stdout).toContain(`in the datastore ${url}`);
  expect(await cli("cluster", "replicas", "2")).toMatchObject({ code: 0 });
  expect(await cli("cluster", "drain", "n2")).toMatchObject({ stderr: expect.stringContaining("stop its process") });

  // Warnings that nobody has sent yet outlive all nodes, and the watcher goes on.
  await setAll(1n);
  await nodes.lose("n1", "n2");
  await nodes.start("n3");
  await setAll(200n);
  await setAll(2n);
  await expect.poll(() => webhook.got, patiently).toEqual(new Set(keys.flatMap((key) => [`${key} 1`, `${key} 2`])));
  await expect.poll(seenValues, patiently).toEqual(keys.map(() => 2n));
});
