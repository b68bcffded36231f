/** A process may remove or replace a file while it opens it. That is no loss, and the open file stays readable. */
import fs from "node:fs";
import type { FileHandle } from "node:fs/promises";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { NodeDisk } from "../src/ports/node-disk.ts";

const root = temporaryDirectory();

async function diskWith(...names: readonly string[]): Promise<{ disk: NodeDisk; directory: string }> {
  const directory = fs.mkdtempSync(`${root}/`);
  const disk = new NodeDisk(directory);
  for (const name of names) await (await disk.open(name, { create: "new" })).close();
  return { disk, directory };
}

/** Intercepts the next call of a function of node:fs. Resolves to a function that carries that call out. */
function holdNext(name: "open" | "unlink" | "rename"): Promise<() => void> {
  const real = fs[name] as (...args: readonly unknown[]) => void;
  const spy = vi.spyOn(fs, name);
  onTestFinished(() => spy.mockRestore());
  return new Promise((resolve) => {
    spy.mockImplementationOnce((...args: readonly unknown[]) => {
      if (name !== "open") return resolve(() => real(...args));
      // The file is opened at once, and only the result is late.
      const callback = args.at(-1) as (...results: readonly unknown[]) => void;
      real(...args.slice(0, -1), (...results: readonly unknown[]) => resolve(() => callback(...results)));
    });
  });
}

describe.each([
  ["removed", "unlink", (disk: NodeDisk) => disk.remove("file")],
  ["replaced", "rename", (disk: NodeDisk) => disk.rename("next", "file")],
] as const)("a file that the process has %s is not lost", (_, call, change) => {
  test("if an earlier open ends later", async () => {
    const { disk } = await diskWith("file", "next");
    const held = holdNext("open");
    const opening = disk.open("file", { create: "no" });
    const finish = await held;
    await change(disk);
    finish();
    const file = await opening;
    expect(await disk.findLost()).toBeUndefined();
    await file.close();
  });

  test("if it was opened during that call", async () => {
    const { disk } = await diskWith("file", "next");
    const held = holdNext(call);
    const changing = change(disk);
    const finish = await held;
    const file = await disk.open("file", { create: "no" });
    finish();
    await changing;
    expect(await disk.findLost()).toBeUndefined();
    await file.close();
  });
});

test("a removed file that is still open does not count against a new one of its name, which is watched", async () => {
  const { disk, directory } = await diskWith("file", "next");
  const file = await disk.open("file", { create: "no" });
  await disk.remove("file");
  await (await disk.open("file", { create: "new" })).close();
  expect(await disk.findLost()).toBeUndefined();
  fs.rmSync(`${directory}/file`);
  expect(await disk.findLost()).toBe("file is gone");
  await file.close();
});

describe("a large file stays readable after its removal", () => {
  const bytes = 5 * 2 ** 20;
  async function diskWithLarge(name: string): Promise<NodeDisk> {
    const { disk, directory } = await diskWith();
    fs.writeFileSync(`${directory}/${name}`, new Uint8Array(bytes));
    return disk;
  }

  test("if an earlier open ends later", async () => {
    const disk = await diskWithLarge("file");
    const held = holdNext("open");
    const opening = disk.open("file", { create: "no" });
    const finish = await held;
    await disk.remove("file");
    finish();
    const file = await opening;
    expect(await file.size()).toBe(bytes);
    await file.close();
  });

  test("if it was opened during the removal", async () => {
    const disk = await diskWithLarge("file");
    const held = holdNext("unlink");
    const removing = disk.remove("file");
    const finish = await held;
    const file = await disk.open("file", { create: "no" });
    finish();
    await removing;
    expect(await file.size()).toBe(bytes);
    await file.close();
  });

  test("if it was opened under an earlier name", async () => {
    const disk = await diskWithLarge("next");
    const file = await disk.open("next", { create: "no" });
    await disk.rename("next", "file");
    await disk.remove("file");
    expect(await file.size()).toBe(bytes);
    await file.close();
  });
});

test("a large file can be removed on a file system that cannot stat a removed file, such as 9p", async () => {
  const { disk, directory } = await diskWith();
  fs.writeFileSync(`${directory}/file`, new Uint8Array(5 * 2 ** 20));
  const handle = await fs.promises.open(`${directory}/file`);
  await handle.close();
  const spy = vi.spyOn(Object.getPrototypeOf(handle) as FileHandle, "stat");
  onTestFinished(() => spy.mockRestore());
  spy.mockImplementation(() => fs.promises.stat(`${directory}/file`));
  await disk.remove("file");
  expect(fs.readdirSync(directory)).not.toContain("file");
});
