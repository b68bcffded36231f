/** A node that is still loading its log and state: its ports answer, and it can be stopped. */
import path from "node:path";
import type { WatchedDisk } from "@quipu/platform/ports/node-disk";
import { nodePorts } from "@quipu/platform/ports/node-ports";
import { ThreadedStore } from "@quipu/platform/ports/threaded-store";
import { silentLog } from "@quipu/platform/process/log";
import { freePort } from "@quipu/processes";
import { CounterMachine } from "@quipu/state";
import { loadMachine } from "@quipu/store";
import { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, test } from "vitest";
import { loadConfiguration } from "../src/config/load.ts";
import { openNode, type QuipuServer } from "../src/node/node.ts";
import { storeCounters } from "@quipu/testkit/fixtures/stored-counters";

const root = temporaryDirectory();

/** A disk that lists no directories before `gate` opens, so that the start blocks at the write-ahead log. */
function slow(disk: WatchedDisk, gate: Promise<void>): WatchedDisk {
  return {
    open: (name, options) => disk.open(name, options),
    list: (directory) => gate.then(() => disk.list(directory)),
    exists: (name) => disk.exists(name),
    findLost: () => disk.findLost(),
    makeDirectory: (name) => disk.makeDirectory(name),
    rename: (from, to) => disk.rename(from, to),
    remove: (name) => disk.remove(name),
    syncDirectory: (directory) => disk.syncDirectory(directory),
  };
}

interface Starting {
  readonly opening: Promise<QuipuServer>;
  readonly httpUrl: string;
  readonly respPort: number;
  readonly abortion: AbortController;
  readonly goOn: () => void;
}

async function startSlowly(name: string): Promise<Starting> {
  const [respPort, httpPort] = [await freePort(), await freePort()];
  const flags = { data: path.join(root, name), "resp-port": respPort, "http-port": httpPort, "cluster-port": 0 };
  const abortion = new AbortController();
  let goOn = (): void => undefined;
  const gate = new Promise<void>((resolve) => (goOn = resolve));
  const ports = nodePorts(() => undefined);
  const opening = openNode({
    configuration: loadConfiguration({ flags, environment: {} }),
    log: silentLog,
    onFatal: (error) => {
      throw error;
    },
    ports: { ...ports, openDisk: (directory) => slow(ports.openDisk(directory), gate) },
    signal: abortion.signal,
  });
  const httpUrl = `http://127.0.0.1:${httpPort}`;
  let isUp = false;
  while (!isUp)
    isUp = await fetch(`${httpUrl}/healthz`).then(
      ({ ok }) => ok,
      () => false,
    );
  return { opening, httpUrl, respPort, abortion, goOn };
}

test("a loading node is alive but not ready, and tells Redis clients to wait", async () => {
  const { opening, httpUrl, respPort, goOn } = await startSlowly("loading");
  const ready = await fetch(`${httpUrl}/readyz`);
  expect(ready.status).toBe(503);
  expect(await ready.text()).toMatch(/is waiting for its log/);
  expect((await fetch(`${httpUrl}/metrics`)).status).toBe(200);
  expect(await (await fetch(`${httpUrl}/v1/cluster`)).json()).toMatchObject({
    ready: false,
    cluster: { waitingFor: "its log" },
  });
  expect((await fetch(`${httpUrl}/v1/counters/a`)).status).toBe(503);
  // The Redis port opens a moment after the HTTP port.
  let client: RawClient | undefined;
  while (client === undefined) client = await RawClient.open(respPort).catch(() => undefined);
  client.lines("INCR a");
  const refusal = "-LOADING Quipu is loading and waiting for its log\r\n";
  expect(await client.take(refusal)).toBe(refusal);
  goOn();
  const node = await opening;
  client.lines("INCR a");
  expect(await client.take(":1\r\n")).toBe(":1\r\n");
  client.destroy();
  expect((await fetch(`${httpUrl}/readyz`)).status).toBe(200);
  await node.close();
});

test("a cancelled startup leaves nothing open", async () => {
  const { opening, abortion, goOn } = await startSlowly("given-up");
  abortion.abort();
  goOn();
  await expect(opening).rejects.toMatchObject({ code: "SHUTTING_DOWN" });
  const again = await startSlowly("given-up");
  again.goOn();
  await (await again.opening).close();
});

test("the event loop runs between two reads of the state store", async () => {
  const store = new ThreadedStore(temporaryDirectory());
  await storeCounters(store, new CounterMachine(), 7_000);
  let turns = 0;
  let isOver = false;
  const count = (): void => {
    turns += 1;
    if (!isOver) setImmediate(count);
  };
  setImmediate(count);
  const loadedAt = new Map<number, number>();
  await loadMachine(store, 0, new CounterMachine(), { onProgress: (entries) => void loadedAt.set(turns, entries) });
  isOver = true;
  const loaded = [...loadedAt.values()];
  expect(loaded.length).toBeGreaterThanOrEqual(5);
  // A read has 256 KiB, and each key has 200 bytes.
  for (const [at, entries] of loaded.entries()) expect((entries - (loaded[at - 1] ?? 0)) * 200).toBeLessThan(2 ** 18);
  await store.close();
});
