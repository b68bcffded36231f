/**
 * A node is killed while it receives the state from another node, and again as soon as its manifest names that state.
 */
import { randomBytes } from "node:crypto";
import { existsSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import path from "node:path";
import { ChildServer, createFirstNode } from "@quipu/connectors/local-cluster/local-cluster";
import { freePorts } from "@quipu/processes";
import { bytesOf, decodeManifest, filesOf, type StateFile } from "@quipu/store";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { afterEach, expect, test } from "vitest";

/** Long enough for a busy machine. */
const startTimeoutMs = 120_000;
/** Together 40 MB: the node syncs them in several steps, so there is time to kill it in between. */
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

/** Returns the files that the manifest names, if there is one. */
function namedIn(store: string): readonly StateFile[] {
  const manifest = path.join(store, "shard-0");
  return existsSync(manifest) ? filesOf(decodeManifest(readFileSync(manifest), manifest)) : [];
}

const isInstalled = (store: string): boolean => bytesOf(namedIn(store)) > keys * value.length;

function isReceiving(store: string): boolean {
  const unfinished = existsSync(store) ? readdirSync(store).filter((name) => name.startsWith("unfinished-")) : [];
  return unfinished.some((name) => (statSync(path.join(store, name), { throwIfNoEntry: false })?.size ?? 0) > 100_000);
}

/** Starts the node, and kills it as soon as the condition holds. */
async function killAt(server: ChildServer, isDue: () => boolean): Promise<void> {
  let isOver = false;
  const started = server.restart().then(
    () => (isOver = true),
    () => (isOver = true),
  );
  while (!isOver && !isDue()) await new Promise((resolve) => setTimeout(resolve, 1));
  await server.stop("SIGKILL");
  await started;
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
    await createFirstNode(path.join(root, "one"));
    await one.restart();
    await fill(one.respPort);
    const two = await prepare("two", "--peer-port", `${second}`, "--join", `127.0.0.1:${first}`);
    const store = path.join(root, "two", "store");

    let [hasReceived, hasReplaced] = [false, false];
    for (let attempt = 0; attempt < attemptsMax && !(hasReceived && hasReplaced); attempt++) {
      rmSync(path.join(root, "two"), { recursive: true, force: true });
      await killAt(two, () => isReceiving(store));
      hasReceived = isReceiving(store) && !isInstalled(store);
      if (!hasReceived) continue;
      await killAt(two, () => isInstalled(store));
      hasReplaced = isInstalled(store);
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
    expect(new Set(readdirSync(store))).toEqual(new Set(["shard-0", ...namedIn(store).map(({ name }) => name)]));
  },
);
