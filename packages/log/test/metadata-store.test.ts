/** Compare-and-set on both metadata stores; crashes, full disks and damage for the file store. */
import { describe, expect, test } from "vitest";
import { fileMetadataStore, memoryMetadataStore, type MetadataStore } from "../src/mod.ts";
import { makeDisk } from "./wal-harness.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

const stores: readonly (readonly [string, () => Promise<MetadataStore>])[] = [
  ["memory", () => Promise.resolve(memoryMetadataStore())],
  ["file", () => fileMetadataStore(makeDisk(), ".")],
];

describe.each(stores)("metadata store: %s", (_name, make) => {
  test("a register is absent, then set from version 0, then only from the version it has", async () => {
    const store = await make();
    expect(await store.get("a")).toBeUndefined();
    expect(await store.compareAndSet("a", 1, bytes("x"))).toBe(false);
    expect(await store.compareAndSet("a", 0, bytes("x"))).toBe(true);
    expect(await store.compareAndSet("a", 0, bytes("y"))).toBe(false);
    expect(await store.compareAndSet("b", 0, bytes("z"))).toBe(true);
    expect(await store.compareAndSet("a", 1, bytes("y"))).toBe(true);
    expect(await store.get("a")).toEqual({ version: 2, value: bytes("y") });
    expect(await store.get("b")).toEqual({ version: 1, value: bytes("z") });
  });

  test("of several changes that race on one version, exactly one succeeds", async () => {
    const store = await make();
    const wins = await Promise.all(Array.from({ length: 10 }, (_, i) => store.compareAndSet("a", 0, bytes(`${i}`))));
    expect(wins.filter((won) => won)).toHaveLength(1);
    expect(await store.get("a")).toEqual({ version: 1, value: bytes(`${wins.indexOf(true)}`) });
  });
});

describe("metadata store: file, on a disk that fails", () => {
  test("a crash at any I/O leaves the old value or the new one, and the new one if that was acknowledged", async () => {
    const seen = new Set<string>();
    let operations = Number.POSITIVE_INFINITY;
    for (let crashAt = 0; crashAt < operations; crashAt++) {
      for (let seed = 1; seed <= 10; seed++) {
        const disk = makeDisk(seed);
        const store = await fileMetadataStore(disk, ".");
        await store.compareAndSet("key", 0, bytes("old"));
        const start = disk.operations;
        let after: typeof disk | undefined;
        const crashed = new Promise<undefined>((resolve) => {
          disk.fault = ({ number }) => {
            if (number === start + crashAt) {
              after = disk.crash();
              resolve(undefined);
            }
            return undefined;
          };
        });
        const acknowledged = await Promise.race([store.compareAndSet("key", 1, bytes("new")), crashed]);
        if (after === undefined) operations = disk.operations - start;
        const again = await fileMetadataStore(after ?? disk.crash(), ".");
        const found = await again.get("key");
        const text = new TextDecoder().decode(found?.value);
        seen.add(text);
        expect(["old", "new"]).toContain(text);
        if (acknowledged === true) expect(text).toBe("new");
        // A left-over temporary file is no obstacle.
        expect(await again.compareAndSet("key", found?.version ?? 0, bytes("next"))).toBe(true);
      }
    }
    expect([...seen].sort()).toEqual(["new", "old"]);
  });

  test("what a start has read survives a power cut, though the process before it was killed in the middle of a change", async () => {
    const disk = makeDisk();
    const store = await fileMetadataStore(disk, ".");
    await store.compareAndSet("key", 0, bytes("old"));
    let killed: typeof disk | undefined;
    disk.fault = ({ type }) => {
      if (type === "syncDirectory") killed = disk.clone();
      return undefined;
    };
    await store.compareAndSet("key", 1, bytes("new"));
    if (killed === undefined) throw new Error("the name was not synced");
    const read = await (await fileMetadataStore(killed, ".")).get("key");
    expect(read).toEqual({ version: 2, value: bytes("new") });
    expect(await (await fileMetadataStore(killed.crash("none"), ".")).get("key")).toEqual(read);
  });

  test("a full disk refuses definitely and changes nothing; a failed sync ends the store", async () => {
    const disk = makeDisk();
    const fatal: unknown[] = [];
    const store = await fileMetadataStore(disk, ".", (error) => fatal.push(error));
    await store.compareAndSet("key", 0, bytes("old"));
    disk.fault = ({ type }) => (type === "write" ? { type: "error", code: "ENOSPC" } : undefined);
    await expect(store.compareAndSet("key", 1, bytes("new"))).rejects.toMatchObject({ code: "DISK_FULL" });
    expect(await store.get("key")).toEqual({ version: 1, value: bytes("old") });
    disk.fault = ({ type }) => (type === "sync" ? { type: "error", code: "EIO" } : undefined);
    await expect(store.compareAndSet("key", 1, bytes("new"))).rejects.toMatchObject({ code: "DISK_FAILED" });
    expect(fatal).toHaveLength(1); // `onFatal` is called, because without the store a sealed log gets no successor.
    disk.fault = undefined;
    await expect(store.get("key")).rejects.toMatchObject({ code: "DISK_FAILED" });
    expect(await (await fileMetadataStore(disk.crash(), ".")).get("key")).toEqual({ version: 1, value: bytes("old") });
  });

  /** Returns a disk whose file has one register, and the length of a copy. */
  async function withRegister(): Promise<readonly [ReturnType<typeof makeDisk>, number]> {
    const disk = makeDisk();
    await (await fileMetadataStore(disk, ".")).compareAndSet("key", 0, bytes("value"));
    return [disk, Buffer.from(disk.bytes("metadata")).indexOf("value") + "value".length];
  }

  test.each([0, 4096])("any flipped bit in the copy at %i is survived, and repaired by the scrub", async (start) => {
    const [disk, size] = await withRegister();
    for (let bit = 0; bit < size * 8; bit++) {
      const damaged = disk.clone();
      damaged.flipBit("metadata", 8 * start + bit);
      const store = await fileMetadataStore(damaged, ".");
      expect(await store.get("key")).toEqual({ version: 1, value: bytes("value") });
      expect(await store.scrub?.()).toContain(`metadata at offset ${start}: `);
      expect(await store.scrub?.()).toBeUndefined();
    }
  });

  test("a copy that the disk cannot read is survived, and reported although a change has repaired it", async () => {
    const [disk] = await withRegister();
    let reads = 0;
    disk.fault = ({ type }) => (type === "read" && reads++ === 0 ? { type: "error", code: "EIO" } : undefined);
    const store = await fileMetadataStore(disk, ".");
    expect(await store.compareAndSet("key", 1, bytes("next"))).toBe(true);
    expect(await store.scrub?.()).toContain("EIO");
  });

  test("every bit that is flipped in both copies, and every cut in the first, is noticed", async () => {
    const [disk, size] = await withRegister();
    for (let bit = 0; bit < size * 8; bit++) {
      const damaged = disk.clone();
      for (const start of [0, 4096]) damaged.flipBit("metadata", 8 * start + bit);
      await expect(fileMetadataStore(damaged, ".")).rejects.toMatchObject({
        code: "LOG_CORRUPT",
        message: expect.stringMatching(/metadata at offset 0: /),
      });
    }
    for (let cut = 0; cut < size; cut++) {
      const damaged = disk.clone();
      damaged.cut("metadata", cut);
      await expect(fileMetadataStore(damaged, ".")).rejects.toMatchObject({ code: "LOG_CORRUPT" });
    }
  });
});

test("a closed file store finishes its changes, and does not write over those of the next one", async () => {
  const disk = makeDisk();
  const old = await fileMetadataStore(disk, ".");
  const begun = old.compareAndSet("identity", 0, bytes("old"));
  await old.close?.();
  expect(await begun).toBe(true);
  await (await fileMetadataStore(disk, ".")).compareAndSet("identity", 1, bytes("new"));
  await expect(old.compareAndSet("peers", 0, bytes("late"))).rejects.toMatchObject({ code: "SHUTTING_DOWN" });
  await expect(old.remove?.(() => true)).rejects.toMatchObject({ code: "SHUTTING_DOWN" });
  expect(await (await fileMetadataStore(disk, ".")).get("identity")).toEqual({ version: 2, value: bytes("new") });
});
