/**
 * Each increment takes a lock, changes a variable that only the owner may change, and releases the lock. The variables
 * are read back at the end: with two owners at a time, increments would be lost. The SDK's lock; etcd's own lock
 * service; ZooKeeper's recipe for locks, in which each waiter watches only the one before it.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import zookeeper, { type Client } from "node-zookeeper-client";
import { connect } from "quipudb-client";
import { quipuAddress } from "../peers/quipu-cluster.ts";
import type { CountingClient } from "./counting-client.ts";

const waitMsMax = 60_000;

class Guarded {
  readonly #values = new Map<string, bigint>();

  readonly read = async (keys: readonly string[]): Promise<readonly bigint[]> =>
    Promise.resolve(keys.map((key) => this.#values.get(key) ?? 0n));

  /** Loses an increment if another caller does the same meanwhile. */
  async change(key: string): Promise<void> {
    const value = this.#values.get(key) ?? 0n;
    await nextTurn();
    this.#values.set(key, value + 1n);
  }
}

export async function openQuipuLocks(ports: readonly number[]): Promise<CountingClient> {
  const client = await connect(quipuAddress(ports));
  const guarded = new Guarded();
  return {
    async increment(key) {
      await using lock = await client.lock(key, { waitMs: waitMsMax });
      if (lock === null) throw new Error(`${key} is locked by others`);
      await guarded.change(key);
    },
    read: guarded.read,
    close: () => client.close(),
  };
}

/** A lease owns a lock, so each caller needs one of its own at a time. */
export function openEtcdLocks(ports: readonly number[]): CountingClient {
  const guarded = new Guarded();
  const free: string[] = [];
  let calls = 0;
  const call = async (path: string, body: object): Promise<Readonly<Record<string, string>>> => {
    const address = `http://127.0.0.1:${ports[calls++ % ports.length]}${path}`;
    const response = await fetch(address, { method: "POST", body: JSON.stringify(body) });
    if (!response.ok) throw new Error(`${path}: ${response.status} ${await response.text()}`);
    return (await response.json()) as Readonly<Record<string, string>>;
  };
  return {
    async increment(name) {
      const lease = free.pop() ?? (await call("/v3/lease/grant", { TTL: 600 }))["ID"] ?? "";
      const { key } = await call("/v3/lock/lock", { name: Buffer.from(name).toString("base64"), lease });
      await guarded.change(name);
      await call("/v3/lock/unlock", { key });
      free.push(lease);
    },
    read: guarded.read,
    close: async () => Promise.resolve(),
  };
}

export async function openZooKeeperLocks(ports: readonly number[]): Promise<CountingClient> {
  const client = zookeeper.createClient(ports.map((port) => `127.0.0.1:${port}`).join(","));
  await new Promise<void>((resolve) => {
    client.once("connected", resolve);
    client.connect();
  });
  const guarded = new Guarded();
  const known = new Map<string, Promise<void>>();
  return {
    async increment(key) {
      const directory = `/locks-${key}`;
      let isMade = known.get(directory);
      if (isMade === undefined) known.set(directory, (isMade = makeDirectory(client, directory)));
      await isMade;
      const own = await queue(client, directory);
      await untilFirst(client, directory, own);
      await guarded.change(key);
      await remove(client, own);
    },
    read: guarded.read,
    close: async () => client.close(),
  };
}

function makeDirectory(client: Client, path: string): Promise<void> {
  return new Promise((resolve, reject) => {
    client.create(path, Buffer.alloc(0), (error) => {
      const isThere = error instanceof zookeeper.Exception && error.getCode() === zookeeper.Exception.NODE_EXISTS;
      if (error === null || isThere) resolve();
      else reject(error);
    });
  });
}

/** Resolves to the path of this waiter's node. */
function queue(client: Client, directory: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const mode = zookeeper.CreateMode.EPHEMERAL_SEQUENTIAL;
    client.create(`${directory}/w-`, Buffer.alloc(0), mode, (error, path) => {
      if (error === null) resolve(path);
      else reject(error);
    });
  });
}

async function untilFirst(client: Client, directory: string, own: string): Promise<void> {
  for (;;) {
    const waiting = await new Promise<readonly string[]>((resolve, reject) => {
      client.getChildren(directory, (error, children) => (error === null ? resolve(children) : reject(error)));
    });
    const before = waiting
      .filter((name) => `${directory}/${name}` < own)
      .toSorted()
      .at(-1);
    if (before === undefined) return;
    await untilGone(client, `${directory}/${before}`);
  }
}

function untilGone(client: Client, path: string): Promise<void> {
  return new Promise((resolve, reject) => {
    client.exists(
      path,
      () => resolve(),
      (error, stat) => {
        if (error !== null) reject(error);
        else if (stat === null) resolve();
      },
    );
  });
}

function remove(client: Client, path: string): Promise<void> {
  return new Promise((resolve, reject) => {
    client.remove(path, -1, (error) => (error === null ? resolve() : reject(error)));
  });
}
