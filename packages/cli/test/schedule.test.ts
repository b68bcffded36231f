/**
 * `quipu backup schedule`: when a backup is due and which ones are removed, also with wrong dates and with stores that
 * are full or refuse access.
 */
import { ArchiveFiles, BackupFiles } from "@quipu/backup";
import { QuipuError } from "@quipu/core";
import type { BlobStore } from "@quipu/log";
import { chunksOf, noState } from "@quipu/testkit/fixtures/written-cluster";
import { locationOf } from "quipudb/backup/location";
import { expect, test } from "vitest";
import { Schedule } from "../src/commands/run-schedule.ts";

const hourMs = 3_600_000;
const yearMs = 365 * 24 * hourMs;

/** A cluster with a schedule that makes a backup every hour and keeps three hours, and their location in memory. */
class World {
  readonly contents = new Map<string, Uint8Array>();
  readonly warnings: string[] = [];
  /** The true time. */
  nowMs = Date.parse("2026-12-24T00:00:00Z");
  /** The clock errors of the schedule's machine and of the cluster. */
  ahead = { machineMs: 0, clusterMs: 0 };
  cluster = "1";
  position = 0;
  backupsMax = Infinity;
  refused: Partial<Record<keyof BlobStore, Error>> = {};
  readonly blobs: BlobStore = {
    put: async (name, bytes) => {
      if (name.startsWith("backups/") && (await this.files.ids()).length >= this.backupsMax) {
        throw new QuipuError("DISK_FULL", "the disk is full");
      }
      this.contents.set(name, bytes);
    },
    get: (name) => Promise.resolve(this.contents.get(name)),
    remove: (name) => this.#unless("remove", () => void this.contents.delete(name)),
    list: (prefix) =>
      this.#unless("list", () => [...this.contents.keys()].filter((name) => name.startsWith(prefix)).sort()),
  };
  readonly location = locationOf(this.blobs);
  readonly files = new BackupFiles(this.location);
  readonly schedule = new Schedule({
    location: this.location,
    retention: { everyMs: hourMs, keepMs: 3 * hourMs },
    cluster: () => Promise.resolve(this.cluster),
    create: () => this.backUp(),
    nowMs: () => this.nowMs + this.ahead.machineMs,
    say: () => undefined,
    warn: (text) => void this.warnings.push(text),
  });

  #unless<Result>(request: keyof BlobStore, action: () => Result): Promise<Result> {
    const refusal = this.refused[request];
    return refusal === undefined ? Promise.resolve(action()) : Promise.reject(refusal);
  }

  /** Each backup is ten positions after the one before. */
  async backUp(): Promise<void> {
    const shards = [{ shard: 0, position: this.position + 10, ...noState }];
    const [cutMs, map] = [this.nowMs + this.ahead.clusterMs, { epoch: 1, ranges: [[0, 0, 16_383] as const] }];
    await this.files.create(this.nowMs + this.ahead.machineMs).finish({ cluster: this.cluster, cutMs, map, shards });
    this.position += 10;
  }

  /** One step at the beginning of each hour. */
  async runHours(hours: number): Promise<void> {
    for (let hour = 0; hour < hours; hour++) {
      await this.schedule.step();
      this.nowMs += hourMs;
    }
  }

  async positions(cluster: string = this.cluster): Promise<readonly unknown[]> {
    return ((await this.files.catalog()).clusters.get(cluster) ?? []).map(
      ({ description }) => description.shards[0]?.position,
    );
  }
}

test("old backups go, with the changes that only they need, and with the parts of backups that were killed", async () => {
  const world = new World();
  await world.files.create(world.nowMs).write("shard-0/state", chunksOf(Buffer.from("x")));
  const sink = new ArchiveFiles({ ...world.location, cluster: "1" }).sink(1);
  for (const after of [10, 20, 30]) await sink.write(0, { after, end: after + 10 }, []);
  await world.runHours(7);
  // A restore to three hours ago needs the backup from before that.
  expect(await world.positions()).toEqual([30, 40, 50, 60, 70]);
  expect(await world.blobs.list("parts/")).toEqual([]);
  expect(await world.blobs.list("log/")).toEqual(["log/1/shard-0/0000000000000030-0000000000000040"]);
});

test("no backup is made before it is due", async () => {
  const world = new World();
  await world.backUp();
  world.nowMs += hourMs - 1_000;
  expect(await world.schedule.step()).toBe(1_000);
  expect(await world.positions()).toEqual([10]);
});

test.each([yearMs, -yearMs])(
  "a backup whose date is %d ms off stops no new ones, and goes in its turn",
  async (machineMs) => {
    const world = new World();
    world.ahead.machineMs = machineMs;
    await world.backUp();
    world.ahead.machineMs = 0;
    await world.runHours(2);
    expect(await world.positions()).toEqual([10, 20, 30]);
    await world.runHours(4);
    expect(await world.positions()).toEqual([30, 40, 50, 60, 70]);
  },
);

test.each([
  ["the machine", { machineMs: yearMs, clusterMs: 0 }, [10, 20, 30, 40, 50]],
  ["the cluster", { machineMs: 0, clusterMs: yearMs }, [10, 20, 30, 40, 50]],
  // As many stay as three hours need.
  ["both", { machineMs: yearMs, clusterMs: yearMs }, [20, 30, 40, 50]],
])("if the date of %s jumps a year ahead, fresh backups stay", async (_, ahead, kept) => {
  const world = new World();
  await world.runHours(4);
  world.ahead = ahead;
  await world.runHours(1);
  expect(await world.positions()).toEqual(kept);
});

test("a cluster without a backup gets one at once, and those of the cluster before stay however old they are", async () => {
  const world = new World();
  await world.runHours(2);
  world.nowMs -= hourMs / 2;
  world.cluster = "2";
  await world.runHours(1);
  expect(await world.positions()).toEqual([30]);
  await world.runHours(10);
  expect(await world.positions("1")).toEqual([10, 20]);
});

test("in a full location, old backups go one by one, but neither fresh ones nor the last one", async () => {
  const world = new World();
  await world.runHours(3);
  world.backupsMax = 3;
  await world.runHours(1);
  expect(await world.positions()).toEqual([10, 20, 30]);
  expect(world.warnings).toEqual([expect.stringContaining("the disk is full")]);
  await world.runHours(1);
  expect(await world.positions()).toEqual([20, 30, 40]);
  world.nowMs += 100 * hourMs;
  world.backupsMax = 1;
  await world.runHours(1);
  expect(await world.positions()).toEqual([40]);
});

test("a store that lets nothing be removed gets its backups", async () => {
  const world = new World();
  world.refused.remove = new QuipuError("BACKUP_LOCATION_UNUSABLE", "these credentials do not have permission");
  await world.runHours(8);
  expect(await world.positions()).toHaveLength(8);
  expect(world.warnings.at(-1)).toContain("old backups are kept");
});

test.each([new QuipuError("BACKUP_LOCATION_UNUSABLE", "the access key is not recognized"), new TypeError("a bug")])(
  "the schedule goes on after: $message",
  async (error) => {
    const world = new World();
    world.refused.list = error;
    expect(await world.schedule.step()).toBe(60_000);
    expect(world.warnings).toEqual([expect.stringContaining(error.message)]);
    world.refused = {};
    await world.schedule.step();
    expect(await world.positions()).toEqual([10]);
  },
);

test("a cluster that was rolled back to an older copy keeps its fresh backups, and gets them no more often", async () => {
  const world = new World();
  world.position = 1_000;
  await world.runHours(6);
  world.position = 0;
  await world.runHours(6);
  expect(await world.positions()).toEqual([20, 30, 40, 50, 60]);
  world.nowMs -= 1_000;
  expect(await world.schedule.step()).toBe(1_000);
});

test("a schedule that starts with a wrong setting ends, and one that has run keeps trying", async () => {
  const world = new World();
  world.refused.list = new QuipuError("CONNECTION_LOST", "the store is away");
  expect(await world.schedule.step(true)).toBe(60_000);
  world.refused.list = new QuipuError("BACKUP_LOCATION_UNUSABLE", "the bucket does not exist");
  await expect(world.schedule.step(true)).rejects.toThrow("the bucket does not exist");
  expect(await world.schedule.step()).toBe(60_000);
});
