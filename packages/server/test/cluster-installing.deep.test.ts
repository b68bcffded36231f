/**
 * A node is killed while it receives the state from another node, and again while it replaces its own state with it.
 */
import { randomBytes } from "node:crypto";
import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { LevelStore } from "@quipu/platform/ports/level-store";
import { freePorts } from "@quipu/processes";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { afterEach, expect, test } from "vitest";

/** Long enough for a busy machine. */
const startTimeoutMs = 120_000;
/** Together 40 MB: the node writes them in 40 synced batches, so there is time to kill it in between. */
const keys = 40_000;
const value = "x".repeat(1_000);
const keysPerCommand = 100;
/** On a busy machine, this process may notice too late what the node does. */
const attemptsMax = 10;

const running: ChildServer[] = [];
afterEach(() => {
  for (const server of running.splice(0)) server.killNow();
});

async function fill(port: number): Promise<void> {
  const connection = await RawConnection.open(port);
  for (let from = 0; from < keys; from += keysPerCommand) {
    const pairs = Array.from({ length: keysPerCommand }, (_, i) => [`key ${from + i}`, `${from + i} ${value}`]);
    expect(await connection.ask("MSET", ...pairs.flat())).toBe("OK");
  }
  connection.close();
}

/** LevelDB appends each batch to a log file, as it is. */
function hasWritten(store: string, what: string): boolean {
  try {
    const logs = readdirSync(store).filter((name) => name.endsWith(".log"));
    return logs.some((name) => readFileSync(path.join(store, name)).includes(`\u00ff${what}`, 0, "latin1"));
  } catch {
    return false; // The directory is not there yet, or the file not any more.
  }
}

/** Starts the node, and kills it as soon as its store has an entry with this name. */
async function killAt(server: ChildServer, store: string, name: string): Promise<void> {
  let isOver = false;
  const started = server.restart().then(
    () => (isOver = true),
    () => (isOver = true),
  );
  while (!isOver && !hasWritten(store, name)) await new Promise((resolve) => setTimeout(resolve, 1));
  await server.stop("SIGKILL");
  await started;
}

/** Returns the names in the store that are not part of the state. */
async function namesBeside(directory: string): Promise<ReadonlySet<string>> {
  const store = await LevelStore.open(directory);
  const names = new Set<string>();
  for await (const page of store.entries(Uint8Array.of(0xff), Uint8Array.of(0xff, 0xff))) {
    for (const [key] of page) names.add(/^[a-zA-Z]+/.exec(Buffer.from(key.subarray(1)).toString("latin1"))?.[0] ?? "");
  }
  await store.close();
  return names;
}

test(
  "a node that is killed while it installs a snapshot completes it at the next start",
  { timeout: 600_000 },
  async () => {
    const root = temporaryDirectory();
    const secret = path.join(root, "secret");
    writeFileSync(secret, randomBytes(32).toString("hex"), { mode: 0o600 });
    const [first, second] = (await freePorts(2)) as [number, number];
    const prepare = async (name: string, ...words: readonly string[]): Promise<ChildServer> => {
      const extraArguments = ["--cluster-secret-file", secret, ...words];
      const server = await ChildServer.prepare({
        dataDirectory: path.join(root, name),
        startTimeoutMs,
        extraArguments,
      });
      running.push(server);
      return server;
    };
    const one = await prepare("one", "--peer-port", `${first}`);
    await one.restart();
    await fill(one.respPort);
    const two = await prepare("two", "--peer-port", `${second}`, "--join", `127.0.0.1:${first}`);
    const store = path.join(root, "two", "store");

    let [hasReceived, hasReplaced] = [false, false];
    for (let attempt = 0; attempt < attemptsMax && !(hasReceived && hasReplaced); attempt++) {
      rmSync(path.join(root, "two"), { recursive: true, force: true });
      await killAt(two, store, "chunk");
      const received = await namesBeside(store);
      hasReceived = received.has("chunk") && !received.has("replacement") && !received.has("hash");
      if (!hasReceived) continue;
      await killAt(two, store, "replacement");
      hasReplaced = (await namesBeside(store)).has("replacement");
    }
    expect([hasReceived, hasReplaced]).toEqual([true, true]);

    await two.restart();
    const connection = await RawConnection.open(two.respPort);
    expect(await connection.ask("DBSIZE")).toBe(keys);
    for (let index = 0; index < keys; index += 97) {
      expect(await connection.ask("GET", `key ${index}`)).toBe(`${index} ${value}`);
    }
    expect(await connection.ask("INCR", "count")).toBe(1);
    connection.close();
    expect(await RawConnection.askOnce(one.respPort, "GET", "count")).toBe("1");
    await two.stop("SIGTERM");
    expect([...(await namesBeside(store))]).toEqual(["hash", "logStart"]);
  },
);
