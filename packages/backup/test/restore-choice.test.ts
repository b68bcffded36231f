/** Tests the choice of a restore among several backups, including those of several clusters or with wrong dates. */
import path from "node:path";
import {
  ArchiveFiles,
  BackupFiles,
  ChunkBuilder,
  PartWriter,
  RestoreChoice,
  type RestoreSelector,
} from "../src/mod.ts";
import { lsn, QuipuError } from "@quipu/core";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { noState } from "@quipu/testkit/fixtures/written-cluster";
import { expect, test } from "vitest";
import { locationOf } from "@quipu/testkit/fixtures/real-ports";

const root = temporaryDirectory();
const hourMs = 3_600_000;
const beginMs = Date.parse("2025-12-24T08:00:00Z");
const momentOf = (hours: number): string => new Date(beginMs + hours * hourMs).toISOString();

interface Incarnation {
  readonly cluster: string;
  /** Hours. It has one backup, from its beginning. Without `until`, nothing was archived after it. */
  readonly from: number;
  readonly until?: number;
  /** Hours by which the date of the backup is wrong. */
  readonly ahead?: number;
  readonly position?: number;
}

interface Filled {
  readonly location: ReturnType<typeof locationOf>;
  readonly files: BackupFiles;
  readonly ids: readonly string[];
}

async function filledLocation(name: string, incarnations: readonly Incarnation[]): Promise<Filled> {
  const location = locationOf(path.join(root, name));
  const files = new BackupFiles(location);
  const ids: string[] = [];
  for (const { cluster, from, until, ahead = 0, position = 8 } of incarnations) {
    const cutMs = beginMs + from * hourMs;
    const writer = files.create(cutMs + ahead * hourMs);
    const shards = [{ shard: 0, position, ...noState }];
    await writer.finish({ cluster, cutMs, map: { epoch: 1, ranges: [[0, 0, 16_383]] }, shards });
    ids.push(writer.id);
    if (until === undefined) continue;
    const sink = new ArchiveFiles({ ...location, cluster }).sink(1);
    const chunk = new ChunkBuilder();
    chunk.record(lsn(40), Buffer.from("x"));
    await sink.write(0, { after: 8, end: 40 }, [chunk.take()]);
    await sink.reaches([{ shard: 0, position: 40, untilMs: beginMs + until * hourMs }]);
  }
  return { location, files, ids };
}

const production: Incarnation = { cluster: "1", from: 0, until: 10 };
const drill: Incarnation = { cluster: "2", from: 3, until: 4 };

/** Resolves to the cluster and the moment. */
function chosenFrom({ location }: Filled, selector: Omit<RestoreSelector, "from"> = {}): Promise<string> {
  const choice = new RestoreChoice(location, { from: "/backups", ...selector });
  return choice.use(({ backup, moment }) => Promise.resolve(`${backup.description.cluster} ${moment}`));
}

test.each([
  ["a drill that ran at the same time", drill],
  ["a server that began later, perhaps on an empty disk", { cluster: "2", from: 11, until: 12 }],
  ["one without an archive", { cluster: "2", from: 11 }],
])("a restore asks which cluster is meant if the location also has %s", async (name, other) => {
  const filled = await filledLocation(name, [production, other]);
  const error = await chosenFrom(filled).catch((cause: unknown) => cause as Error);
  expect(error).toMatchObject({ code: "INVALID_CONFIGURATION" });
  expect(String(error).split("\n  ").slice(1)).toEqual([
    expect.stringContaining(`--cluster 1: from ${momentOf(0)} to ${momentOf(10)}`),
    expect.stringContaining(`--cluster 2: from ${momentOf(other.from)}`),
  ]);
  await expect(chosenFrom(filled, { at: Date.parse(momentOf(2)) })).rejects.toThrow("several clusters");
  expect(await chosenFrom(filled, { cluster: "1" })).toBe(`1 ${momentOf(10)}`);
  await expect(chosenFrom(filled, { cluster: "3" })).rejects.toThrow("no readable backup of cluster 3");
  await expect(chosenFrom(filled, { cluster: "2", backup: filled.ids[0] ?? "" })).rejects.toThrow(
    "belongs to cluster 1",
  );
});

test("a cluster whose backups are lost is a reason to ask too", async () => {
  const filled = await filledLocation("lost", [production, drill]);
  await filled.files.remove(filled.ids[0] ?? "");
  await expect(chosenFrom(filled)).rejects.toThrow("--cluster 1: an archive, but no readable backup");
});

test.each([
  ["an earlier one has a date in the future", 1_000_000, 0],
  ["its own date is in the past", 0, -1_000],
])("the backup with the highest position is the newest one, also if %s", async (name, first, second) => {
  const filled = await filledLocation(name, [
    { cluster: "1", from: 0, ahead: first },
    { cluster: "1", from: 1, ahead: second, position: 20 },
  ]);
  expect(await chosenFrom(filled)).toBe(`1 ${momentOf(1)}`);
  expect(await chosenFrom(filled, { at: Date.parse(momentOf(0)) })).toBe(`1 ${momentOf(0)}`);
});

test.each([
  ["a part of another backup", { parts: [{ name: "parts/20200101T000000Z-000000/shard-0/log-0/000000", bytes: 1 }] }],
  [
    "a path that leaves a shared file",
    { parts: [{ name: `parts/0/state/${"0".repeat(64)}/0/../../../../../secret`, bytes: 1 }] },
  ],
  ["a shared file outside the parts", { parts: [{ name: `parts/../state/${"0".repeat(64)}/000000`, bytes: 1 }] }],
  ["a file outside the location", { parts: [{ name: "parts/ID/shard-0/state/../../../../../secret", bytes: 1 }] }],
  ["an archive outside the location", { cluster: "../../elsewhere" }],
  ["no map", { map: {} }],
])(
  "a forged manifest that names %s is damaged",
  async (name, { parts = [], ...forged }: { parts?: unknown[]; cluster?: string; map?: object }) => {
    const { files, location, ids } = await filledLocation(name, [production]);
    const [id = ""] = ids;
    const manifest = await files.manifest(id);
    const text = JSON.stringify({ ...manifest, parts, description: { ...manifest.description, ...forged } });
    const part = new PartWriter(`backups/${id}`, locationOf(root));
    await part.add(Buffer.from(text.replace("/ID/", `/${id}/`)));
    await location.blobs.put(part.name, part.finish());
    await expect(files.open(id)).rejects.toMatchObject({ code: "BACKUP_CORRUPT" });
  },
);

test("no name leads out of the location", async () => {
  const { files, location } = await filledLocation("names", []);
  await expect(files.open("../../secret")).rejects.toMatchObject({ code: "NOT_FOUND" });
  for (const request of ["get", "list", "remove"] as const) {
    await expect(location.blobs[request]("log/../../secret")).rejects.toThrow("points outside");
  }
});

test("numbers in a backup from after the end of the archive are not given out again", async () => {
  const laterThan = async ({ location }: Filled): Promise<readonly string[]> => {
    const choice = new RestoreChoice(location, { from: "/backups", at: Date.parse(momentOf(0.5)) });
    return choice.use(({ later }) =>
      Promise.resolve(later.map(({ description }) => new Date(description.cutMs).toISOString())),
    );
  };
  const first: Incarnation = { cluster: "1", from: 0, until: 1 };
  expect(await laterThan(await filledLocation("archived", [first, { cluster: "1", from: 0.8, position: 20 }]))).toEqual(
    [],
  );
  const incarnations = [first, { cluster: "1", from: 0.8, position: 20 }, { cluster: "1", from: 5, position: 90 }];
  expect(await laterThan(await filledLocation("switched off", incarnations))).toEqual([momentOf(5)]);
});

test("a restore does without another cluster's log that replays to other numbers, but not without its own", async () => {
  const { location, ids } = await filledLocation("diverged", [production, drill]);
  const choice = new RestoreChoice(location, { from: "/backups", cluster: "1" });
  const error = new QuipuError("STATE_DIVERGED", "another hash");
  const notes = await choice.use(({ later: [other], ...chosen }) => {
    other?.onFailure?.(error);
    return other === undefined ? Promise.resolve(chosen.notes) : Promise.reject(error);
  });
  expect(notes).toEqual([`Numbers issued up to backup ${ids[1]} are unknown: another hash.`]);
  await expect(choice.use(() => Promise.reject(error))).rejects.toBe(error);
});

test("without an archive, a restore to a moment names the backup before it", async () => {
  const filled = await filledLocation("no archive", [{ cluster: "1", from: 0 }]);
  const error = await chosenFrom(filled, { at: Date.parse(momentOf(1)) }).catch((cause: unknown) => cause as Error);
  const [, backup = ""] = /use --backup (\S+) without --at/.exec(String(error)) ?? [];
  expect(await chosenFrom(filled, { backup })).toBe(`1 ${momentOf(0)}`);
});

test("if a cluster was rolled back to an older copy, the operator chooses between its two histories", async () => {
  const filled = await filledLocation("set back", [
    { cluster: "1", from: 0, position: 900 },
    { cluster: "1", from: 5, position: 600 },
  ]);
  const [before, after] = filled.ids as [string, string];
  await expect(chosenFrom(filled)).rejects.toThrow(new RegExp(`--backup ${before}.*--backup ${after}`, "s"));
  await expect(chosenFrom(filled, { cluster: "1" })).rejects.toThrow("both histories");
  expect(await chosenFrom(filled, { backup: after })).toBe(`1 ${momentOf(5)}`);
});
