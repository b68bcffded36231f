/** Tests the start of a node in a datastore, in this process: while etcd is down, and on the directory of a single server. */
import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import path from "node:path";
import { silentLog } from "@quipu/platform/process/log";
import { freePort } from "@quipu/processes";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, onTestFinished, test, vi } from "vitest";
import { loadConfiguration } from "../src/config/load.ts";
import { openNode, type QuipuServer } from "../src/node/node.ts";

const root = temporaryDirectory();

function start(name: string, settings: Readonly<Record<string, unknown>>, signal?: AbortSignal): Promise<QuipuServer> {
  const flags = { data: path.join(root, name), "resp-port": 0, "http-port": 0, "cluster-port": 0, ...settings };
  return openNode({
    configuration: loadConfiguration({ flags, environment: {} }),
    log: silentLog,
    onFatal: (error) => {
      throw error;
    },
    ...(signal === undefined ? {} : { signal }),
  });
}

/** No service listens there. */
const onEtcd = { datastore: "etcd://127.0.0.1:1", "peer-bind": "127.0.0.1" };

test("it answers, says what it waits for, and can be stopped", async () => {
  const httpPort = await freePort();
  const abortion = new AbortController();
  const opening = start("waiting", { ...onEtcd, "http-port": httpPort }, abortion.signal);
  onTestFinished(async () => {
    abortion.abort();
    await opening.catch(() => undefined);
  });
  const ask = async (location: string): Promise<string> =>
    fetch(`http://127.0.0.1:${httpPort}${location}`).then(
      (response) => response.text(),
      () => "",
    );
  let ready = "";
  while (!ready.includes("ECONNREFUSED")) ready = await ask("/readyz");
  expect(ready).toContain("waiting for the datastore");
  expect(JSON.parse(await ask("/v1/cluster"))).toMatchObject({
    ready: false,
    engine: "none",
    cluster: { waitingFor: expect.stringContaining("ECONNREFUSED") as unknown },
  });
  abortion.abort();
  await expect(opening).rejects.toMatchObject({ code: "SHUTTING_DOWN" });
  // Nothing holds the directory any more.
  const again = new AbortController();
  again.abort();
  await expect(start("waiting", onEtcd, again.signal)).rejects.toMatchObject({ code: "SHUTTING_DOWN" });
});

test("its status has the limits of a datastore", async () => {
  const etcd = createServer((socket) => socket.destroy()).listen(0, "127.0.0.1");
  await once(etcd, "listening");
  const datastore = `etcd://127.0.0.1:${(etcd.address() as AddressInfo).port}`;
  const httpPort = await freePort();
  const abortion = new AbortController();
  const opening = start("limits", { ...onEtcd, datastore, "http-port": httpPort }, abortion.signal);
  onTestFinished(async () => {
    abortion.abort();
    await opening.catch(() => undefined);
    etcd.close();
  });
  const response = await vi.waitFor(() => fetch(`http://127.0.0.1:${httpPort}/v1/cluster`), 10_000);
  expect(await response.json()).toMatchObject({ limits: { recordsInFlightMax: 4, commandBytesMax: 688 * 1024 } });
});

test("the directory of a server with a log of its own is refused", async () => {
  await (await start("alone", {})).close();
  const refused = start("alone", onEtcd);
  await expect(refused).rejects.toMatchObject({ code: "INVALID_CONFIGURATION" });
  await expect(refused).rejects.toThrow("uses the built-in log");
  await (await start("alone", {})).close();
});
