/** A server with --archive ensures that there is a base backup of its own cluster. */
import { renameSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { BackupFiles, RestoreChoice, StandbyFiles } from "@quipu/backup";
import { takeDataDirectory, restoreBegun } from "@quipu/platform/data-directory/data-directory";
import { openNodeIn } from "@quipu/testkit/fixtures/opened-node";
import { copyWithoutLock, temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { connect } from "quipudb-client";
import { expect, test } from "vitest";
import { askCluster } from "../src/admin/endpoint.ts";
import { healthOf } from "../src/admin/node-health.ts";
import { locationOf } from "../src/backup/location.ts";
import { restoreInto } from "../src/backup/restore-into.ts";
import type { Configuration } from "../src/config/settings.ts";
import type { QuipuServer } from "../src/node/node.ts";
import { standbyDirectoryAt } from "../src/standby/standby-runtime.ts";

const root = temporaryDirectory();

async function figure(node: QuipuServer, name: string): Promise<number> {
  const text = await (await fetch(`http://127.0.0.1:${node.endpoints.http.port}/metrics`)).text();
  return Number(new RegExp(`^${name} (\\S+)$`, "m").exec(text)?.[1] ?? Number.NaN);
}

/** Archives everything until now, as every request for a history does. */
async function archiveNow(node: QuipuServer): Promise<void> {
  await (await fetch(`http://127.0.0.1:${node.endpoints.http.port}/v1/counters/key/history`)).text();
}

async function until(holds: () => Promise<boolean>): Promise<void> {
  const endMs = performance.now() + 30_000;
  while (!(await holds())) {
    if (performance.now() > endMs) throw new Error("waited in vain");
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
}

async function add(node: QuipuServer, key: string, by: bigint): Promise<bigint> {
  const client = await connect(`quipu://127.0.0.1:${node.endpoints.resp.port}`);
  try {
    return await client.counter(key).add(by);
  } finally {
    await client.close();
  }
}

/** Id of the cluster with the most ancestors. */
async function latestCluster(from: string): Promise<string | undefined> {
  const backups = [...(await new BackupFiles(locationOf(from)).catalog()).clusters.values()].flat();
  const all = backups.map(({ description: { cluster, ancestors = [] } }) => ({ cluster, restores: ancestors.length }));
  return all.toSorted((left, right) => left.restores - right.restores).at(-1)?.cluster;
}

async function restore(from: string, data: string): Promise<void> {
  const choice = new RestoreChoice(locationOf(from), { from, cluster: await latestCluster(from) });
  await choice.use(({ backup }) => restoreInto({ data, skip: 0 }, backup));
}

test("what a restored cluster archives can be restored again, without a backup by hand", async () => {
  const from = path.join(root, "twice");
  const archive = { location: from, keyFile: undefined };
  const files = new BackupFiles(locationOf(from));
  let data = path.join(root, "cluster 0");
  const clusters = new Set<string | undefined>();
  for (let incarnation = 1; incarnation <= 3; incarnation++) {
    const node = await openNodeIn(data, { archive });
    // Until there is a backup, everything since the start could be lost.
    const before = (await files.ids()).length;
    expect(await add(node, "key", 1n)).toBe(BigInt(2 * incarnation - 1));
    await archiveNow(node);
    await until(async () => (await files.ids()).length > before);
    await until(async () => (await figure(node, "quipu_archive_lag_seconds")) < 6);
    expect(await add(node, "key", 1n)).toBe(BigInt(2 * incarnation));
    await node.close();
    clusters.add(await latestCluster(from));
    rmSync(data, { recursive: true });
    data = path.join(root, `cluster ${incarnation}`);
    await restore(from, data);
  }
  expect(clusters.size).toBe(3);
});

test("numbers that a later cluster has given out are not given out again, also after a restore to the time before it", async () => {
  const from = path.join(root, "numbers");
  const archive = { location: from, keyFile: undefined };
  const files = new BackupFiles(locationOf(from));
  const [first, second, third] = ["first", "second", "third"].map((name) => path.join(root, name)) as [
    string,
    string,
    string,
  ];
  const restoreTo = (data: string, selector: { at?: number; cluster?: string | undefined } = {}): Promise<string> =>
    new RestoreChoice(locationOf(from), { from, ...selector }).use(async (chosen) => {
      await restoreInto({ data, skip: 10 }, chosen.backup, chosen.later);
      return chosen.moment;
    });
  const liveIn = async (data: string, use: (node: QuipuServer) => Promise<void>): Promise<void> => {
    const node = await openNodeIn(data, { archive });
    const before = (await files.ids()).length;
    await archiveNow(node);
    await until(async () => (await files.ids()).length > before);
    await use(node);
    await node.close();
  };
  await liveIn(first, async (node) => {
    const client = await connect(`quipu://127.0.0.1:${node.endpoints.resp.port}`);
    await client.setRule("invoice:", { onlyUp: true });
    await client.close();
    expect(await add(node, "invoice:2026", 41n)).toBe(41n);
  });
  const cluster = await latestCluster(from);
  const at = Date.parse(await restoreTo(second));
  await liveIn(second, async (node) => expect(await add(node, "invoice:2026", 100n)).toBe(151n));
  await restoreTo(third, { cluster, at });
  await liveIn(third, async (node) => expect(await add(node, "invoice:2026", 1n)).toBe(162n));
});

test("a replica archives from the moment when it has taken over", async () => {
  const from = path.join(root, "standby");
  const first = await openNodeIn(path.join(root, "followed"));
  expect(await add(first, "key", 5n)).toBe(5n);
  const standbyOf = [`http://127.0.0.1:${first.endpoints.http.port}`];
  const archive = { location: from, keyFile: undefined };
  const replica = await openNodeIn(path.join(root, "follower"), { standbyOf, archive });
  const files = new BackupFiles(locationOf(from));
  await archiveNow(replica);
  expect(await files.ids()).toEqual([]);
  await askCluster(`http://127.0.0.1:${replica.endpoints.http.port}`, { type: "promoteStandby", force: true }, {});
  await until(async () => (await add(replica, "key", 1n).catch(() => 0n)) > 5n);
  await until(async () => {
    await archiveNow(replica);
    return (await files.ids()).length > 0;
  });
  const value = await add(replica, "key", 1n);
  await replica.close();
  await first.close();
  const restored = path.join(root, "of the replica");
  await restore(from, restored);
  const node = await openNodeIn(restored);
  expect(await add(node, "key", 0n)).toBe(value);
  await node.close();
});

test("changes of a time without the archive are a gap, and a new backup closes it", async () => {
  const from = path.join(root, "gap");
  const archive = { location: from, keyFile: undefined };
  const files = new BackupFiles(locationOf(from));
  const data = path.join(root, "with a gap");
  const first = await openNodeIn(data, { archive });
  await add(first, "key", 1n);
  await archiveNow(first);
  await until(async () => (await files.ids()).length === 1);
  await first.close();

  // Each checkpoint trims the log before the next one begins.
  const without = await openNodeIn(data, { checkpointSeconds: 0.05, changeSettings: ["archive"] });
  await until(async () => {
    await add(without, "key", 1n);
    return (without.status().shards[0]?.checkpoints ?? 0) > 2;
  });
  await without.close();

  const again = await openNodeIn(data, { archive });
  const value = await add(again, "key", 1n);
  await archiveNow(again);
  expect(await figure(again, "quipu_archive_gaps_total")).toBe(1);
  await until(async () => (await files.ids()).length === 2);
  await again.close();
  const restored = path.join(root, "after the gap");
  await restore(from, restored);
  const node = await openNodeIn(restored);
  expect(await add(node, "key", 0n)).toBe(value);
  await node.close();
});

test("an invoice counter that began after the moment of a restore jumps ahead too", async () => {
  const from = path.join(root, "new year");
  const node = await openNodeIn(path.join(root, "old year"), {
    archive: { location: from, keyFile: undefined },
    shards: 2,
  });
  const client = await connect(`quipu://127.0.0.1:${node.endpoints.resp.port}`);
  await client.setRule("invoice:", { onlyUp: true });
  await client.close();
  await add(node, "invoice:2026", 7n);
  await archiveNow(node);
  await until(async () => (await new BackupFiles(locationOf(from)).ids()).length > 0);
  const at = Date.now() + 1;
  await until(() => Promise.resolve(Date.now() > at));
  // In different shards.
  for (const key of ["invoice:{a}2027", "invoice:{b}2027"]) await add(node, key, 40n);
  await until(async () => {
    await archiveNow(node);
    return await new RestoreChoice(locationOf(from), { from, at }).use(() => Promise.resolve(true)).catch(() => false);
  });
  await node.close();
  const data = path.join(root, "restored year");
  const choice = new RestoreChoice(locationOf(from), { from, at });
  const { skipped } = await choice.use(({ backup, later }) => restoreInto({ data, skip: 100 }, backup, later));
  expect(skipped.map((each) => `${Buffer.from(each.key).toString()} ${each.from} ${each.to}`).toSorted()).toEqual([
    "invoice:2026 7 107",
    "invoice:{a}2027 0 140",
    "invoice:{b}2027 0 140",
  ]);
});

/** Resolves when it has what the other one has. */
async function standbyOf(first: QuipuServer, data: string, changes: Partial<Configuration> = {}): Promise<QuipuServer> {
  const replica = await openNodeIn(data, { ...changes, standbyOf: [httpOf(first)] });
  await until(() => Promise.resolve(replica.status().shards[0]?.keys === first.status().shards[0]?.keys));
  return replica;
}

const httpOf = ({ endpoints }: QuipuServer): string => `http://127.0.0.1:${endpoints.http.port}`;

test("a replica that is stopped while it takes over goes on with that, and never begins without its counters", async () => {
  const first = await openNodeIn(path.join(root, "lost"));
  await add(first, "key", 5n);
  const data = path.join(root, "interrupted");
  await (await standbyOf(first, data)).close();
  await first.close();
  await expect(openNodeIn(data)).rejects.toThrow("start the server with --standby-of as before");
  await new StandbyFiles(standbyDirectoryAt(data)).markPromotion(0);
  const directory = await takeDataDirectory(data);
  restoreBegun(directory);
  await directory.release();
  await expect(openNodeIn(data)).rejects.toThrow("It was being promoted");
  const second = await openNodeIn(data, { standbyOf: [httpOf(first)] });
  expect(await add(second, "key", 1n)).toBe(6n);
  await second.close();
});

test("a cluster that was replaced says so, and its successor can be restored from the same location", async () => {
  const from = path.join(root, "shared");
  const archive = { location: from, keyFile: undefined };
  const files = new BackupFiles(locationOf(from));
  const first = await openNodeIn(path.join(root, "replaced"), { archive });
  await add(first, "key", 5n);
  await archiveNow(first);
  await until(async () => (await files.ids()).length === 1);
  const second = await standbyOf(first, path.join(root, "successor"), { archive });
  await askCluster(httpOf(second), { type: "promoteStandby", force: true }, {});
  expect(healthOf(first.status())).toMatchObject({
    acceptsChanges: false,
    sentence: expect.stringContaining("was promoted at"),
  });
  await until(async () => (await files.ids()).length === 2);
  await add(second, "key", 1n);
  await second.close();
  await first.close();
  await restore(from, path.join(root, "after both"));
  const third = await openNodeIn(path.join(root, "after both"));
  expect(await add(third, "key", 1n)).toBe(7n);
  await third.close();
});

test.each([
  ["has fewer changes than", 0],
  ["has more changes than", 10],
])("an older copy of the data that %s the archive is not mixed into it", async (name, changes) => {
  const [from, data, copy] = ["location", "data", "copy"].map((each) => path.join(root, `${name} ${each}`)) as [
    string,
    string,
    string,
  ];
  const archive = { location: from, keyFile: undefined };
  const first = await openNodeIn(data, { archive });
  await archiveNow(first);
  await until(async () => (await new BackupFiles(locationOf(from)).ids()).length === 1);
  await first.close();
  copyWithoutLock(data, copy);
  const second = await openNodeIn(data, { archive });
  for (let count = 0; count < 5; count++) await add(second, "old", 1n);
  await second.close();
  const files = await locationOf(from).blobs.list("log/");

  // Also after a restart.
  for (let start = 0; start < 2; start++) {
    const setBack = await openNodeIn(copy, { archive });
    try {
      for (let count = 0; count < changes; count++) await add(setBack, "new", 1n);
      await archiveNow(setBack);
      expect(setBack.status().archive?.problem).toContain("rolled back to an older copy");
    } finally {
      await setBack.close();
    }
  }
  expect(await locationOf(from).blobs.list("log/")).toEqual(files);
});

test("a server remembers its archive, and doesn't turn on an unencrypted one beside encrypted backups", async () => {
  const [location, data, keyFile] = ["with a key", "remembering", "key"].map((name) => path.join(root, name));
  writeFileSync(keyFile, "k".repeat(64), { mode: 0o600 });
  const files = new BackupFiles(locationOf(location, Buffer.from("k".repeat(64))));
  const first = await openNodeIn(data, { archive: { location, keyFile } });
  await archiveNow(first);
  await until(async () => (await files.ids()).length === 1);
  await first.close();
  await expect(openNodeIn(data)).rejects.toThrow("no --archive-key-file");
  await expect(openNodeIn(data, { archive: { location, keyFile: undefined } })).rejects.toThrow(
    "add --archive-key-file",
  );
  const again = await openNodeIn(data, { archiveKeyFile: keyFile });
  expect(again.status().settings?.values["archive"]).toBe(`${location} (encrypted)`);
  await again.close();
  await expect(openNodeIn(path.join(root, "only a key"), { archiveKeyFile: keyFile })).rejects.toThrow(
    "requires --archive",
  );
});

test("a copy of a server's directory doesn't write to its archive, but the renamed directory does", async () => {
  const [location, data, copy, renamed] = ["not of copies", "copied", "its copy", "renamed"].map((name) =>
    path.join(root, name),
  );
  await (await openNodeIn(data, { archive: { location, keyFile: undefined } })).close();
  copyWithoutLock(data, copy);
  renameSync(data, renamed);
  const archives = [];
  for (const directory of [copy, renamed]) {
    const node = await openNodeIn(directory);
    archives.push(node.status().settings?.values["archive"]);
    await node.close();
  }
  expect(archives).toEqual([undefined, location]);
});
