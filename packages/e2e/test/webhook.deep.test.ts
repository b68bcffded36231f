/** The receiver in docs/guides/live-counters.md gets every warning of a cluster, while it and the leader are killed. */
import { readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { freePort, ServerProcess } from "@quipu/processes";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { until } from "@quipu/testkit/fixtures/until";
import { connect } from "quipudb-client";
import { afterEach, expect, test } from "vitest";

/** Long enough for a busy machine. */
const timeoutMs = 60_000;
const stops: (() => unknown)[] = [];
afterEach(async () => {
  for (const stop of stops.splice(0).reverse()) await stop();
});

const directory = temporaryDirectory();
const secretFile = path.join(directory, "webhook.secret");
const guide = readFileSync(path.resolve(import.meta.dirname, "../../../docs/guides/live-counters.md"), "utf8");

/** The program from the guide, on another port. */
function writeReceiver(port: number): string {
  const [, code = ""] = /^```js\n(\/\/ receiver\.mjs\n.*?)^```/ms.exec(guide) ?? [];
  const file = path.join(directory, "receiver.mjs");
  writeFileSync(file, code.replace("8090", String(port)).replace('"webhook.secret"', JSON.stringify(secretFile)));
  return file;
}

test("no warning is lost with the leader or the receiver", { timeout: 300_000 }, async () => {
  writeFileSync(secretFile, `whsec_${Buffer.alloc(32, 5).toString("base64")}\n`, { mode: 0o600 });
  const port = await freePort();
  const file = writeReceiver(port);
  const url = `http://127.0.0.1:${port}/warnings`;
  const receivers: ServerProcess[] = [];
  const receive = (): ServerProcess => {
    const receiver = new ServerProcess({ name: "receiver", program: process.execPath, arguments: [file] });
    stops.push(() => receiver.stop("SIGKILL"));
    receivers.push(receiver);
    return receiver;
  };
  /** By counter: the values that it warned of, in their order. */
  const warned = (): ReadonlyMap<string, readonly string[]> => {
    const lines = receivers.flatMap(({ stdout }) => stdout.trim().split("\n")).filter((line) => line !== "");
    const values = new Map<string, string[]>();
    for (const line of new Map(lines.map((each) => [each.split(" ", 1)[0], each])).values()) {
      const { data } = JSON.parse(line.slice(line.indexOf(" "))) as { data: { key: string; value: string } };
      values.set(data.key, [...(values.get(data.key) ?? []), data.value]);
    }
    return values;
  };

  const extraArguments = ["--webhook", url, "--webhook-secret-file", secretFile, "--shards", "2"];
  const cluster = await LocalCluster.prepare({
    directory: path.join(directory, "cluster"),
    nodes: 3,
    startTimeoutMs: timeoutMs,
    extraArguments,
  });
  stops.push(() => cluster.killNow());
  await cluster.startNodes();
  const client = await connect(
    `quipu://${cluster.nodes.map(({ server }) => `127.0.0.1:${server.respPort}`).join(",")}`,
  );
  stops.push(() => client.close().catch(() => undefined));
  await client.setRule("stock:", { warnBelow: 100 });
  const keys = Array.from({ length: 20 }, (_, index) => `stock:${index}`);
  const expected: string[] = [];
  const crossAll = async (value: number): Promise<void> => {
    expected.push(String(value));
    await Promise.all(
      keys.map(async (key) => {
        await client.counter(key).set(200n);
        await client.counter(key).set(BigInt(value));
      }),
    );
  };
  const first = receive();
  await crossAll(1);
  await until(() => warned().size > 0, timeoutMs);
  await first.stop("SIGKILL");
  await crossAll(2);
  const leader = await cluster.leader();
  await leader?.server.stop("SIGKILL");
  await crossAll(3);
  receive();
  await crossAll(4);
  await until(
    () => keys.every((key) => expected.every((value) => warned().get(key)?.includes(value) === true)),
    timeoutMs,
  );
  expect([...warned().keys()].toSorted()).toEqual(keys.toSorted());
  for (const values of warned().values()) expect(values).toEqual(expected);
});
