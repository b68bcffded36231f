/** The checkpoints in a datastore share their files, and no collection takes what a published one needs. */
import { expect, test } from "vitest";
import { BlobCheckpoints } from "../src/mod.ts";
import { type OfferedSnapshot } from "../src/snapshot/source.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import { offered, whole } from "./snapshot-wire.ts";

const chunkBytes = 2_048;
const fileBytes = 10_000;

class Blobs {
  readonly stored = new Map<string, Uint8Array>();
  uploadedBytes = 0;
  lastUpload = 0;

  /** Returns the handle of a new node. */
  node(): BlobCheckpoints {
    const blobs = {
      put: async (name: string, bytes: Uint8Array) => {
        this.uploadedBytes += bytes.length;
        this.stored.set(name, bytes);
      },
      get: async (name: string) => this.stored.get(name),
      remove: async (name: string) => void this.stored.delete(name),
      list: async () => [...this.stored.keys()].sort(),
    };
    return new BlobCheckpoints({ blobs, valueBytesMax: chunkBytes, prefix: "s/", clock: new ManualClock() });
  }

  /** Writes the next checkpoint, collects the garbage, and reads the checkpoint back. */
  async publish(snapshot: OfferedSnapshot): Promise<void> {
    const [upload, chunks] = [++this.lastUpload, [] as Uint8Array[]];
    await this.node().write(upload, snapshot, upload - 1);
    await this.node().collect([upload - 1, upload].filter(Boolean), upload + 1);
    const reader = this.node();
    const manifest = (await reader.manifest(upload)) ?? expect.unreachable();
    for (let at = 0; at < manifest.totalBytes; at += chunkBytes)
      chunks.push((await reader.read(manifest, at)) ?? expect.unreachable("a chunk is gone"));
    expect(Buffer.concat(chunks).equals(await whole(snapshot.bytes))).toBe(true);
  }
}

test("only new files are uploaded, and the chunks of others are removed when no checkpoint needs them", async () => {
  const blobs = new Blobs();
  await blobs.publish(offered(1, fileBytes, 100, 1, 2, 3));
  for (let position = 2; position < 10; position++) {
    blobs.uploadedBytes = 0;
    await blobs.publish(offered(position, fileBytes, 100, position + 2, position, position + 1));
    expect(blobs.uploadedBytes).toBeLessThan(1.2 * fileBytes);
  }
  expect(Buffer.concat([...blobs.stored.values()]).length).toBeLessThan(6 * fileBytes);
});

test.each(["000002", "manifest"])("a file is uploaded again if the datastore has lost the %s", async (lost) => {
  const blobs = new Blobs();
  await blobs.publish(offered(1, fileBytes, 1));
  for (const name of blobs.stored.keys()) if (name.endsWith(lost)) blobs.stored.delete(name);
  await blobs.publish(offered(2, fileBytes, 1));
});

test("a file is uploaded again if one of its chunks is damaged", async () => {
  const blobs = new Blobs();
  await blobs.publish(offered(1, fileBytes, 1));
  for (const [name, bytes] of blobs.stored) if (name.endsWith("000002")) bytes.reverse();
  await blobs.publish(offered(2, fileBytes, 1));
});

test("a manifest of a later format is no damage", async () => {
  const blobs = new Blobs();
  await blobs.publish(offered(1, fileBytes, 100, 1));
  const [name = ""] = [...blobs.stored].find(([, bytes]) => Buffer.from(bytes).includes('"chunkBytes"')) ?? [];
  blobs.stored.set(name, Buffer.from('{"format":2}'));
  await expect(blobs.node().isIntact(1)).rejects.toMatchObject({ code: "VERSION_TOO_OLD" });
  blobs.stored.set(name, Buffer.from('{"format":1}'));
  expect(await blobs.node().isIntact(1)).toBe(false);
});
