/** Tests when a server with --archive makes a backup by itself, and that it survives failures of the store. */
import { rmSync } from "node:fs";
import path from "node:path";
import {
  ArchiveFiles,
  BackupFiles,
  type BackupKey,
  type BackupSource,
  BaseBackup,
  type BaseBackupOptions,
  ChunkBuilder,
} from "@quipu/backup";
import { lsn, QuipuError } from "@quipu/core";
import type { BlobStore } from "@quipu/log";
import { DirectoryStore } from "@quipu/platform/blobs/directory-store";
import type { Log } from "@quipu/platform/process/log";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { turns, until } from "@quipu/testkit/fixtures/until";
import { noState } from "@quipu/testkit/fixtures/written-cluster";
import { expect, onTestFinished, test, vi } from "vitest";
import { locationOf } from "../src/backup/location.ts";

const root = temporaryDirectory();
const cutMs = Date.parse("2026-12-24T18:00:00Z");
const key = Buffer.from("a key of more than thirty-two characters");

interface Looked {
  readonly base: BaseBackup;
  readonly warnings: readonly string[];
  /** The number of backups that the server began. */
  readonly made: number;
}

/**
 * Runs the base backup check of a starting server of cluster 7. That server cannot be read, so each backup that it
 * begins ends with a warning.
 */
async function lookAt(blobs: BlobStore, options: Partial<BaseBackupOptions> = {}): Promise<Looked> {
  const warnings: string[] = [];
  let made = 0;
  const ignore = (): void => undefined;
  const warn: Log["warn"] = (fields, message) => void warnings.push(`${message}: ${String(fields["error"])}`);
  const log: Log = { debug: ignore, info: ignore, warn, error: ignore, fatal: ignore };
  const unreadable = (): Promise<never> => {
    made++;
    return Promise.reject(new QuipuError("NOT_READY", "the server starts"));
  };
  const source: BackupSource = { cluster: unreadable, openState: unreadable, readLog: () => expect.unreachable() };
  const location = locationOf(blobs);
  const base = new BaseBackup({ location, cluster: "7", source, isMaker: () => true, log, ...options });
  base.check();
  await until(() => warnings.length > 0 || base.missingMs === 0);
  return { base, warnings, made };
}

/** A location with a backup of the cluster, and these pieces of its only shard. */
async function locationWith(
  name: string,
  cluster: string,
  pieces: readonly (readonly [after: number, end: number])[],
  backupKey?: BackupKey,
): Promise<DirectoryStore> {
  const blobs = new DirectoryStore(path.join(root, name));
  const location = locationOf(blobs, backupKey);
  await new BackupFiles(location).create(cutMs).finish({
    ...{ cluster, cutMs, map: { epoch: 1, ranges: [[0, 0, 16_383]] } },
    shards: [{ shard: 0, position: 8, ...noState }],
  });
  const sink = new ArchiveFiles({ ...location, cluster }).sink(1);
  for (const [after, end] of pieces) {
    const chunk = new ChunkBuilder();
    chunk.record(lsn(end), Buffer.from("x"));
    await sink.write(0, { after, end }, [chunk.take()]);
  }
  await sink.reaches([{ shard: 0, position: pieces.at(-1)?.[1] ?? 8, untilMs: cutMs + 60_000 }]);
  return blobs;
}

test("a backup of the same cluster is enough if the archive goes on from it", async () => {
  const blobs = await locationWith("sound", "7", [[8, 40]]);
  expect(await lookAt(blobs)).toMatchObject({ made: 0, warnings: [] });
  expect(await lookAt(await locationWith("other", "8", [[8, 40]]))).toMatchObject({ made: 1 });
});

test("a backup of another version is replaced, and the archive counts as restorable meanwhile", async () => {
  const blobs = await locationWith("upgraded", "7", [[8, 40]]);
  const { base, warnings } = await lookAt(blobs, { location: { ...locationOf(blobs), version: "9.0.0" } });
  await until(() => (base.check(), warnings.length > 0));
  expect(warnings).toEqual([expect.stringContaining("the server starts")]);
  expect(base.missingMs).toBe(0);
});

test("a gap that was found before a restart still needs a new backup", async () => {
  const pieces = [
    [8, 10],
    [20, 40],
  ] as const;
  const { base, made } = await lookAt(await locationWith("gap", "7", pieces));
  expect(made).toBe(1);
  expect(base.missingMs).toBeGreaterThan(0);
});

test.each([
  new QuipuError("BACKUP_LOCATION_UNUSABLE", "these credentials do not have permission"),
  new TypeError("a bug in the library of the store"),
])("a location that cannot be read ends no server, and counts as one without a backup: $message", async (error) => {
  const blobs = await locationWith("denied", "7", [[8, 40]]);
  for (const denied of ["get", "list"] as const) {
    const location: BlobStore = {
      put: (name, bytes) => blobs.put(name, bytes),
      get: (name) => blobs.get(name),
      remove: (name) => blobs.remove(name),
      list: (prefix) => blobs.list(prefix),
      [denied]: () => Promise.reject(error),
    };
    const { base, warnings, made } = await lookAt(location);
    expect(warnings).toEqual([expect.stringContaining(error.message)]);
    expect(made).toBe(0);
    expect(base.missingMs).toBeGreaterThan(0);
  }
});

test("a server without the key of the backups adds none in the clear, and says that changes are not safe", async () => {
  const blobs = await locationWith("encrypted", "7", [], key);
  const { base, warnings, made } = await lookAt(blobs);
  expect(warnings).toEqual([expect.stringContaining("set --archive-key-file")]);
  expect(made).toBe(0);
  await base.close();
  expect(base.missingMs).toBeGreaterThan(0);
  // With a key, it need not care about backups in the clear.
  const plain = await locationWith("plain", "7", []);
  expect(await lookAt(plain, { location: locationOf(plain, key) })).toMatchObject({ made: 1 });
});

test.each([
  ["everything", ".", 20_000],
  ["a piece of the log", "log/7/shard-0/0000000000000008-0000000000000020", 1_000_000],
])(
  "if %s disappears from the location, changes count as not safe, and a backup is begun",
  async (name, lost, afterMs) => {
    const pieces = [
      [8, 20],
      [20, 40],
    ] as const;
    const { base, warnings } = await lookAt(await locationWith(name, "7", pieces));
    rmSync(path.join(root, name, lost), { recursive: true });
    const now = performance.now.bind(performance);
    const later = vi.spyOn(performance, "now").mockImplementation(() => now() + afterMs);
    onTestFinished(() => later.mockRestore());
    await until(() => {
      base.check();
      return warnings.length > 0;
    });
    expect(warnings).toEqual([expect.stringContaining("could not create the backup of this cluster")]);
    expect(base.missingMs).toBeGreaterThanOrEqual(afterMs);
  },
);

test("a server with another key says that earlier backups need the old one", async () => {
  const blobs = await locationWith("old key", "7", [], key);
  const { warnings } = await lookAt(blobs, { location: locationOf(blobs, Buffer.concat([key, key])) });
  expect(warnings[0]).toContain("keep the old key");
});

test("a node that looks before the others have stored their first round soon looks again", async () => {
  const location = locationOf(await locationWith("early", "7", [[20, 40]]));
  const nowMs = vi.spyOn(location.clock, "monotonicMs").mockReturnValue(0);
  onTestFinished(() => nowMs.mockRestore());
  const unused = (): never => expect.unreachable();
  const source: BackupSource = { cluster: unused, openState: unused, readLog: unused };
  const log = { info: unused, warn: unused, error: unused };
  const isMaker = vi.fn<() => boolean>(() => false);
  const base = new BaseBackup({ location, cluster: "7", source, isMaker, log });
  nowMs.mockReturnValue(5_000);
  base.check();
  await until(() => isMaker.mock.calls.length > 0);
  await locationWith("early", "7", [
    [8, 20],
    [20, 40],
  ]);
  nowMs.mockReturnValue(10_000);
  base.check();
  await until(() => base.missingMs === 0);
  expect(isMaker).toHaveBeenCalledOnce();
});

test("a backup that fails is soon tried again, and then less often", async () => {
  const location = locationOf(new DirectoryStore(path.join(root, "failing")));
  const nowMs = vi.spyOn(location.clock, "monotonicMs").mockReturnValue(0);
  onTestFinished(() => nowMs.mockRestore());
  const searches = vi.spyOn(location.blobs, "list");
  const { base, warnings } = await lookAt(location.blobs, { location });
  await until(() => warnings.length > 0);
  const triedAt: number[] = [];
  for (let seconds = 5; seconds <= 200; seconds += 5) {
    nowMs.mockReturnValue(seconds * 1_000);
    searches.mockClear();
    await turns(1);
    base.check();
    if (searches.mock.calls.length > 0) triedAt.push(seconds);
    await until(() => warnings.length > triedAt.length);
  }
  expect(triedAt).toEqual([5, 10, 20, 40, 80, 140, 200]);
});
