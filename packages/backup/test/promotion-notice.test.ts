/** A promoted standby keeps telling its old primary cluster, and needs an operator only if that cluster runs and refuses. */
import { type ErrorCode, QuipuError, SeededRandom } from "@quipu/core";
import { ControllerMonitor } from "@quipu/shard";
import { ManualClock } from "@quipu/shard/testing";
import { locationOn } from "@quipu/simulator";
import { expect, test, vi } from "vitest";
import { type NoticeOptions, notifyReplaced, type StoredBackup } from "../src/mod.ts";
import { type StandbyDirectory, StandbyFiles } from "../src/standby/standby-files.ts";

test.each<[ErrorCode, boolean]>([
  ["CONNECTION_LOST", false],
  ["INDOUBT", false],
  ["UNAUTHENTICATED", true],
])("after two minutes of %s, needsAttention is %s, and the notice still arrives", async (code, needsAttention) => {
  let [nowMs, next, isBack, notices] = [0, (): void => undefined, false, 0];
  const setTimer = (delayMs: number, callback: () => void): (() => void) => {
    next = () => {
      nowMs += delayMs;
      callback();
    };
    return () => undefined;
  };
  const clock = { monotonicMs: () => nowMs, setTimer };
  const pass = async (): Promise<void> => {
    next();
    await new Promise((resolve) => setImmediate(resolve));
  };
  const blobs = { get: async () => Buffer.from('{"untold":"abc"}'), put: async () => undefined };
  const retire = async (): Promise<void> => {
    if (!isBack) throw new QuipuError(code, "no");
    notices += 1;
  };
  const monitor = new ControllerMonitor(clock, () => undefined);
  const options = {
    directory: { blobs, location: { blobs, clock } },
    link: { endpoints: ["http://old:7380"], retire },
    log: { info: () => undefined },
    monitor,
  };
  const controller = await notifyReplaced(options as unknown as NoticeOptions);
  while (nowMs < 120_000) await pass();
  expect(monitor.status).toMatchObject([{ name: "promotion notice", needsAttention }]);
  isBack = true;
  await pass();
  expect([notices, controller?.isClosed]).toEqual([1, true]);
});

test("a damaged record of the promotion does not prevent a start", async () => {
  const [blobs, warn] = [{ get: async () => Buffer.from('{"untold":nulm}') }, vi.fn()];
  const options = { directory: { blobs, location: { blobs } }, log: { warn } };
  expect(await notifyReplaced(options as unknown as NoticeOptions)).toBeUndefined();
  expect(warn).toHaveBeenCalledWith({}, expect.stringContaining("took-over file is damaged"));
});

test("a damaged mark of an interrupted promotion never keeps numbers from jumping ahead", async () => {
  const location = locationOn(new Map(), { clock: new ManualClock(), random: new SeededRandom(1) });
  const restore = vi.fn<StandbyDirectory["restore"]>().mockRejectedValue(new Error("interrupted"));
  const files = new StandbyFiles({ location, restore } as unknown as StandbyDirectory);
  vi.spyOn(files, "stored").mockResolvedValue({} as StoredBackup);
  const resumeWith = async (mark: Uint8Array): Promise<unknown> => {
    await location.blobs.put("taking-over", mark);
    await expect(files.becomePrimary()).rejects.toThrow("interrupted");
    return restore.mock.lastCall?.slice(1);
  };
  const skip = { "invoice:": 50_000, "usage:": 0 };
  await files.markPromotion(skip);
  const mark = Buffer.from((await location.blobs.get("taking-over")) ?? []);
  for (const at of mark.keys())
    expect(await resumeWith(mark.map((byte, index) => (index === at ? byte ^ 1 : byte)))).toEqual([skip, false]);
  // The mark of version 1.0, and a damaged one of a switchover.
  for (const text of ["forced", "completd"]) expect(await resumeWith(Buffer.from(text))).toEqual([1_000, false]);
  await location.blobs.put("taking-over", mark.fill(0));
  await expect(files.becomePrimary()).rejects.toMatchObject({ code: "BACKUP_CORRUPT" });
});
