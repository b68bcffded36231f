/** The files of backups: every damage is found and named, and encrypted ones need their key. */
import path from "node:path";
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { buffer } from "node:stream/consumers";
import { ArchiveFiles, type BackupDescription, BackupFiles, chunksOfPart, PartWriter } from "@quipu/backup";
import type { QuipuError } from "@quipu/core";
import type { BlobStore } from "@quipu/log";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { chunksOf, noState } from "@quipu/testkit/fixtures/written-cluster";
import { describe, expect, test } from "vitest";
import { locationOf } from "../src/backup/location.ts";

const root = temporaryDirectory();
const key = Buffer.from("a key of more than thirty-two characters");
const chunks = [Buffer.from("first"), Buffer.alloc(5_000, "second "), Buffer.from("last")];

async function partOf(name: string, withKey: Uint8Array | undefined): Promise<Uint8Array> {
  const part = new PartWriter(name, locationOf(root, withKey));
  for (const chunk of chunks) await part.add(chunk);
  return part.finish();
}

async function read(name: string, bytes: Uint8Array, withKey: Uint8Array | undefined): Promise<Buffer> {
  const found: Uint8Array[] = [];
  for (const chunk of chunksOfPart(name, bytes, withKey)) found.push(chunk);
  return Buffer.concat(found);
}

describe.each([
  ["without a key", undefined],
  ["with a key", key],
])("a part %s", (_, withKey) => {
  test("has its chunks", async () => {
    expect(await read("a", await partOf("a", withKey), withKey)).toEqual(Buffer.concat(chunks));
  });

  test("names itself if any bit is changed, or any part of its end is missing", async () => {
    const part = await partOf("shard-0/state/000000", withKey);
    for (let at = 0; at < part.length; at++) {
      const changed = Buffer.from(part);
      changed[at] = (changed[at] as number) ^ (1 << (at % 8));
      await expect(read("shard-0/state/000000", changed, withKey), `byte ${at}`).rejects.toThrow(
        withKey === undefined || at < 10
          ? "shard-0/state/000000 is damaged"
          : /000000 is damaged|cannot decrypt \S+000000: .*damaged/,
      );
      const cut = read("shard-0/state/000000", part.subarray(0, at), withKey);
      await expect(cut, `${at} bytes`).rejects.toMatchObject({ code: "BACKUP_CORRUPT" });
    }
  });

  test("is not taken for another one, and its chunks keep their order", async () => {
    const part = await partOf("a", withKey);
    await expect(read("b", part, withKey)).rejects.toMatchObject({ code: "BACKUP_CORRUPT" });
    const twins = new PartWriter("a", locationOf(root, withKey));
    for (const text of ["one", "two", "end"]) await twins.add(Buffer.from(text));
    const bytes = Buffer.from(twins.finish());
    const [head, size] = [26, (bytes.length - 26) / 3];
    const swapped = Buffer.concat([
      ...[bytes.subarray(0, head), bytes.subarray(head + size, head + 2 * size)],
      ...[bytes.subarray(head, head + size), bytes.subarray(head + 2 * size)],
    ]);
    await expect(read("a", swapped, withKey)).rejects.toMatchObject({ code: "BACKUP_CORRUPT" });
  });
});

test("an encrypted part shows nothing of its content, and only its own key opens it", async () => {
  const part = new PartWriter("a", locationOf(root, key));
  const secret = randomBytes(64);
  await part.add(secret);
  const bytes = Buffer.from(part.finish());
  expect(bytes.includes(secret.subarray(0, 16))).toBe(false);
  await expect(read("a", bytes, Buffer.from("another key of more than 32 characters"))).rejects.toThrow("key");
  await expect(read("a", bytes, undefined)).rejects.toMatchObject({ code: "INVALID_CONFIGURATION" });
});

test("a sound part is not called damaged if it has no key, or a later format", async () => {
  const plain = Buffer.from(await partOf("a", undefined));
  await expect(read("a", plain, key)).rejects.toThrow("a is not encrypted: if that is expected, omit --key-file");
  // A later format has other tags.
  plain.fill(2, 8);
  await expect(read("a", plain, undefined)).rejects.toMatchObject({ code: "VERSION_TOO_OLD" });
});

const description: BackupDescription = {
  cluster: "7",
  cutMs: 1_700_000_000_000,
  map: { epoch: 1, ranges: [[0, 0, 16_383]] },
  shards: [{ shard: 0, position: 9, ...noState }],
};

describe.each([
  ["without a key", undefined],
  ["with a key", key],
])("a flipped bit in a head %s", (_, withKey) => {
  /** The head of the file, and that of its first chunk. */
  const headsBytes = 26 + 8;

  test.each(["backups/", "parts/", "log/"])("is named as damage in %s", async (folder) => {
    const contents = new Map<string, Uint8Array>();
    const blobs: BlobStore = {
      put: (name, bytes) => Promise.resolve(void contents.set(name, bytes)),
      get: (name) => Promise.resolve(contents.get(name)),
      remove: (name) => Promise.resolve(void contents.delete(name)),
      list: (prefix) => Promise.resolve([...contents.keys()].filter((name) => name.startsWith(prefix))),
    };
    const location = { ...locationOf(blobs, withKey), cluster: "7" };
    const writer = new BackupFiles(location).create(0);
    await writer.write("state", chunksOf(...chunks));
    await writer.finish(description);
    await new ArchiveFiles(location).sink(1).write(0, { after: 9, end: 10 }, chunks);
    const readAll = async (): Promise<string> => {
      const backup = await new BackupFiles(location).open(writer.id);
      for (const file of [backup.read("state"), new ArchiveFiles(location).logAfter(0, 9)]) {
        for await (const chunk of file) expect(chunk.length).toBeGreaterThan(0);
      }
      return "sound";
    };
    expect(await readAll()).toBe("sound");
    const [name = ""] = await blobs.list(folder);
    const sound = contents.get(name) as Uint8Array;
    for (let bit = 0; bit < headsBytes * 8; bit++) {
      const at = bit >> 3;
      contents.set(name, sound.with(at, (sound[at] as number) ^ (1 << (bit % 8))));
      const said = await readAll().catch((error: QuipuError) => `${error.code} ${error.message}`);
      // A wrong salt or length looks like a wrong key, unless the key has opened the manifest.
      const isLikeWrongKey = withKey !== undefined && folder !== "parts/" && at >= 10;
      if (isLikeWrongKey && String(said).startsWith(`BACKUP_CORRUPT cannot decrypt ${name}: check the key`)) continue;
      expect(said, `bit ${bit}`).toContain(`BACKUP_CORRUPT ${name} is damaged: `);
      expect(said, `bit ${bit}`).not.toContain("key");
    }
  });
});

describe("a directory of backups", () => {
  /** Enough for two parts, even when it is compressed. */
  async function* large(): AsyncGenerator<Uint8Array, void> {
    for (let i = 0; i < 20; i++) yield randomBytes(1024 * 1024);
  }

  test("has only complete backups, and names what is missing or damaged", async () => {
    const directory = path.join(root, "backups");
    const files = new BackupFiles(locationOf(directory));
    const writer = files.create(Date.parse("2026-12-24T18:00:00Z"));
    expect(writer.id).toMatch(/^20261224T180000Z-/);
    await writer.write("shard-0/state", large());
    expect(await files.ids()).toEqual([]);
    await writer.finish(description);
    expect(await files.ids()).toEqual([writer.id]);
    const { parts } = await files.manifest(writer.id);
    expect(parts).toHaveLength(2);
    expect(await files.damages(writer.id)).toEqual([]);
    const [first = "", second = ""] = parts.map(({ name }) => path.join(directory, name));
    rmSync(second);
    const damaged = readFileSync(first);
    damaged[1_000_000] = (damaged[1_000_000] as number) ^ 1;
    writeFileSync(first, damaged);
    expect(await files.damages(writer.id)).toEqual([
      expect.stringContaining(`${parts[0]?.name} is damaged`),
      `${parts[1]?.name} is missing`,
    ]);
    await files.remove(writer.id);
    expect(await files.ids()).toEqual([]);
    const left = readdirSync(directory, { recursive: true, withFileTypes: true }).filter((entry) => entry.isFile());
    expect(left).toEqual([]);
  });
});

test("a command that was started with nice keeps that priority", () => {
  const module = JSON.stringify(new URL("../../cli/src/commands/low-priority.ts", import.meta.url));
  const script = `import(${module}).then(({ lowerPriority }) => (lowerPriority(), console.log(String(os.getPriority()))))`;
  const printed = execFileSync("nice", ["-n", "15", process.execPath, "--import", "tsx", "-e", script]);
  expect(Number(printed)).toBeGreaterThanOrEqual(15);
});

test("chunks keep their order, although only the large ones are decompressed ahead", async () => {
  const mixed = [400_000, 300_000, 500_000, 10, 300_000, 5_000, 300_000].map((size) => Buffer.alloc(size, `${size} `));
  const readBack = async (location: ReturnType<typeof locationOf>): Promise<Buffer> => {
    const files = new BackupFiles(location);
    const writer = files.create();
    await writer.write("mixed", chunksOf(...mixed));
    await writer.finish({ cluster: "a", cutMs: 1, map: { epoch: 1, ranges: [[0, 0, 16_383]] }, shards: [] });
    return await buffer((await files.open(writer.id)).read("mixed"));
  };
  const location = locationOf(path.join(root, "mixed"));
  expect((await readBack(location)).equals(Buffer.concat(mixed))).toBe(true);
  const compress = (): Promise<Uint8Array> => Promise.resolve(Buffer.alloc(400_000, 255));
  await expect(readBack({ ...location, compress })).rejects.toThrow("cannot be decompressed");
});
