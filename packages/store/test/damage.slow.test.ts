/** Missing, foreign, shortened and changed files and manifests: each is named, and none gives a wrong answer. */
import { crc32 } from "node:zlib";
import { QuipuError, twoCopiesOf } from "@quipu/core";
import { stride } from "@quipu/processes/testing";
import type { SimulatedDisk } from "@quipu/simulator";
import { assert, describe, expect, test } from "vitest";
import { blockHeadBytes, pathOf, u32At } from "../src/format/state-file.ts";
import {
  decodeManifest,
  encodeManifest,
  type Manifest,
  retainedFilesOf,
  type StateFile,
  StateStore,
} from "../src/mod.ts";
import { add, apply, disksIdle, expectNoLeaks, newDisk, requests, StoredShard } from "./stored-shard.ts";

const retries = requests("a", 12);
const manifestPath = "store/shard-0";
const sound = newDisk();
const writer = await StoredShard.load(sound);
const replies = await writer.write(retries);
const manifest = await writer.manifest();

/** Another cluster, whose files have the same sizes. */
const foreign = newDisk();
const stranger = await StoredShard.load(foreign);
await stranger.write(requests("b", 12));
const foreignManifest = await stranger.manifest();

async function corruptionOf(work: Promise<unknown>): Promise<string> {
  const error = await work.then(
    () => undefined,
    (cause: unknown) => cause,
  );
  expect(error).toMatchObject({ code: "STORE_CORRUPT" });
  return (error as Error).message;
}

/** Returns the offset of the block or index that has this byte. */
function startOfPart(file: StateFile, byte: number): number {
  if (file.index !== undefined && byte >= file.index.offset) return file.index.offset;
  const bytes = sound.bytes(pathOf(file));
  for (let start = 0; ;) {
    const end = start + blockHeadBytes + u32At(bytes, start);
    if (end > byte) return start;
    start = end;
  }
}

async function replace(disk: SimulatedDisk, path: string, bytes: Uint8Array): Promise<void> {
  await disk.remove(path);
  await (await disk.open(path, { create: "new" })).write(bytes, 0);
}

describe.each([
  ["counters", "files"],
  ["retained entries", "retained"],
] as const)("a file of %s", (_, kind) => {
  const file = manifest[kind][0] as StateFile;
  const path = pathOf(file);

  test("that is missing stops the start", async () => {
    const disk = sound.clone();
    await disk.remove(path);
    expect(await corruptionOf(StoredShard.load(disk))).toBe(`${path} is missing`);
  });

  test("that is shortened stops the start, also at the end of a block", async () => {
    for (const size of [0, 1, startOfPart(file, file.bytes - 1), file.bytes - 1]) {
      const disk = sound.clone();
      disk.cut(path, size);
      expect(await corruptionOf(StoredShard.load(disk))).toContain(`${path} is damaged at offset ${size}:`);
    }
  });

  test("of another cluster stops the start, although it has the same size and good blocks", async () => {
    const [disk, other] = [sound.clone(), foreignManifest[kind][0] as StateFile];
    expect(other.bytes).toBe(file.bytes);
    await replace(disk, path, foreign.bytes(pathOf(other)));
    expect(await corruptionOf(StoredShard.load(disk))).toContain(`${path} is damaged at offset`);
  });

  test("that the manifest has lost stops the start", async () => {
    const disk = sound.clone();
    await replace(disk, manifestPath, twoCopiesOf(encodeManifest({ ...manifest, [kind]: [], shard: 0 })));
    expect(await corruptionOf(StoredShard.load(disk))).toContain("do not contain what was written");
  });

  test("with a flipped bit in any byte is named with the offset, and no retry counts again", async () => {
    for (let byte = 0; byte < file.bytes; byte += stride()) {
      const [disk, start] = [sound.clone(), startOfPart(file, byte)];
      disk.flipBit(path, 8 * byte + (byte % 7));
      const report = `${path} is damaged at offset ${start}:`;
      expect(await corruptionOf(new StateStore(disk).verify(file))).toContain(report);
      if (byte >= (file.index?.offset ?? 0)) {
        expect(await corruptionOf(StoredShard.load(disk))).toContain(report);
        continue;
      }
      const { machine } = await StoredShard.load(disk);
      // A lookup takes the length of a block from the index.
      if (byte - start < 4) expect(apply(machine, retries)).toEqual(replies);
      else expect(() => apply(machine, retries)).toThrow(report);
    }
  });

  test("that is damaged is never compacted into a good one", async () => {
    const disk = sound.clone();
    const shard = await StoredShard.load(disk);
    await shard.compact();
    await shard.write(requests("c", 12));
    disk.flipBit(path, 100);
    for (let round = 0; round < 3; round++) await shard.compact();
    expect(String(shard.failures.at(-1))).toContain(`${path} is damaged at offset 0:`);
    expect((await shard.manifest())[kind][0]).toEqual(file);
    await expectNoLeaks(disk);
  });
});

test("the manifest of another shard is refused", async () => {
  const disk = sound.clone();
  await disk.rename(manifestPath, "store/shard-1");
  expect(await corruptionOf(new StateStore(disk).manifest(1))).toBe("store/shard-1 is the manifest of shard 0");
});

describe("a block of retained entries", () => {
  const file = manifest.retained[0] as StateFile;
  const path = pathOf(file);
  const length = blockHeadBytes + u32At(sound.bytes(path), 0);
  const foreignBytes = foreign.bytes(pathOf(foreignManifest.retained[0] as StateFile));

  test.each<[string, (disk: SimulatedDisk) => void]>([
    ["cut off", (disk) => disk.cut(path, length)],
    ["zeroed", (disk) => disk.overwrite(path, 0, new Uint8Array(length))],
    ["replaced by its neighbour", (disk) => disk.overwrite(path, length, sound.bytes(path).subarray(0, length))],
    ["replaced by that of another file", (disk) => disk.overwrite(path, 0, foreignBytes.subarray(0, length))],
  ])("that is %s after the start does not look like absent keys", async (_, damage) => {
    const disk = sound.clone();
    const { machine } = await StoredShard.load(disk);
    damage(disk);
    expect(() => apply(machine, retries)).toThrow(`${path} is damaged at offset`);
  });

  test("that a good copy has replaced is compacted again, even if the shard is idle", async () => {
    const shard = await StoredShard.load(sound.clone());
    const [open] = retainedFilesOf(shard.machine);
    assert(open !== undefined);
    open.damage = new QuipuError("STORE_CORRUPT", "a bad bit");
    await shard.write(requests("c", 12));
    await shard.compact();
    expect((await shard.manifest()).retained).toHaveLength(2);
    open.damage = undefined;
    await shard.compact();
    expect((await shard.manifest()).retained).toHaveLength(1);
  });

  test("that is damaged is reported soon after a start, and no more when its entries have ended", async () => {
    const disk = sound.clone();
    disk.flipBit(path, 8 * (length + 20));
    const shard = await StoredShard.load(disk);
    await shard.compact();
    expect(String(shard.failures[0])).toContain(`${path} is damaged at offset ${length}:`);
    await shard.write([], 3_600_000);
    await shard.compact();
    shard.failures.length = 0;
    await shard.compact();
    expect(shard.failures).toEqual([]);
    expect(disk.paths()).not.toContain(path);
  });
});

describe("a manifest", () => {
  test("with any flipped bit, or shortened anywhere, is refused", () => {
    const bytes = encodeManifest(manifest);
    for (let bit = 0; bit < 8 * bytes.length; bit += stride()) {
      const flipped = bytes.with(bit >>> 3, (bytes[bit >>> 3] as number) ^ (1 << (bit & 7)));
      expect(() => decodeManifest(flipped, "it")).toThrow("it is damaged");
    }
    // The last line break carries nothing.
    for (let size = 0; size < bytes.length - 1; size++) {
      expect(() => decodeManifest(bytes.subarray(0, size), "it")).toThrow("it is damaged");
    }
  });

  test.each([0, 4096])("is read although its block at %i is lost, and is written again", async (start) => {
    const disk = sound.clone();
    disk.overwrite(manifestPath, start, new Uint8Array(4096));
    const shard = await StoredShard.load(disk);
    expect(shard.machine.stateHash()).toBe(manifest.stateHash);
    expect(await shard.store.checkManifest(0)).toMatchObject({ code: "STORE_CORRUPT" });
    await shard.compact();
    expect(await shard.store.checkManifest(0)).toBeUndefined();
  });

  test("with a bad bit in both copies stops the start", async () => {
    const disk = sound.clone();
    for (const start of [0, 4096]) disk.flipBit(manifestPath, 8 * start + 100);
    expect(await corruptionOf(StoredShard.load(disk))).toContain(`${manifestPath} is damaged`);
  });

  test("of a later version is not taken for damage, which a cluster would replace", () => {
    const text = JSON.stringify({ format: 2 });
    expect(() => decodeManifest(new TextEncoder().encode(`${text}\n${crc32(text)}\n`), "it")).toThrow(
      expect.objectContaining({ code: "VERSION_TOO_OLD" }),
    );
  });

  const file = manifest.files[0] as StateFile;

  test.each(["../wal/1", "/etc/passwd", "shard-1", "", `${file.name}/../../x`, `../${file.name}`, `${file.name}\n`])(
    "that names %j is refused before that is opened",
    async (name) => {
      for (const kind of ["files", "retained"] as const) {
        const [disk, touched] = [sound.clone(), new Set<string>()];
        await replace(
          disk,
          manifestPath,
          twoCopiesOf(encodeManifest({ ...manifest, [kind]: [{ ...manifest[kind][0], name }] })),
        );
        disk.fault = ({ path }) => void touched.add(path);
        const message = `${manifestPath} is damaged: ${kind}.0.name: not the name of a state file`;
        expect(await corruptionOf(StoredShard.load(disk))).toBe(message);
        expect([...touched]).toEqual(["store", manifestPath]);
      }
    },
  );

  test.each<[string, Partial<Manifest>]>([
    ["of another cluster", foreignManifest],
    ["with another position", { position: 2 }],
    ["with a wrong number of entries", { files: [{ ...file, entries: 3 }] }],
    ["with a file in the wrong list", { files: [file, ...manifest.retained], retained: [] }],
    [
      "with an index in the wrong place",
      { retained: [{ ...file, index: { offset: 8, checksum: 0, blocksHash: "", epoch: 1 } }] },
    ],
    ["that was rejected", { isRejected: true }],
  ])("%s stops the start, which deletes nothing", async (_, change) => {
    const disk = sound.clone();
    await replace(disk, manifestPath, twoCopiesOf(encodeManifest({ ...manifest, shard: 0, ...change })));
    await corruptionOf(StoredShard.load(disk));
    await disksIdle();
    expect(disk.paths()).toEqual(sound.paths());
  });

  test("that is missing means no state, and reading deletes nothing", async () => {
    const disk = sound.clone();
    await disk.remove(manifestPath);
    expect((await StoredShard.load(disk)).machine.appliedLsn).toBe(0);
    await disksIdle();
    expect([...disk.paths(), manifestPath]).toEqual(sound.paths());
  });

  test("that is damaged keeps its files until it is replaced, whatever happens to other shards", async () => {
    const disk = sound.clone();
    await (await StoredShard.load(disk, 1)).write([add("x")]);
    for (const shard of [0, 1]) disk.cut(`store/shard-${shard}`, 9);
    const healthy = await StoredShard.load(disk, 2);
    await healthy.write([add("y")]);
    await healthy.store.remove(1);
    await disksIdle();
    expect(disk.paths()).toEqual(expect.arrayContaining([...sound.paths()]));
    await healthy.store.remove(0);
    await expectNoLeaks(disk, [2]);
  });
});
