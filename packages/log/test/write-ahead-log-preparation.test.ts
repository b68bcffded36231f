/** Disk errors while the next segment is prepared in the background. */
import { setImmediate } from "node:timers/promises";
import { expect, test } from "vitest";
import { append, makeDisk, openLog, record } from "./wal-harness.ts";

/** Fills two segments. The given number of attempts to prepare the third one fail. Resolves to the log's fatal errors. */
async function fatalErrorsAfter(type: "write" | "sync", failures: number): Promise<readonly unknown[]> {
  const disk = makeDisk();
  const { wal, fatal } = await openLog(disk);
  await setImmediate();
  disk.fault = (operation) =>
    operation.type === type && operation.path === "wal/wal-unfinished" && failures-- > 0
      ? { type: "error", code: "EIO" }
      : undefined;
  for (let number = 0; number < 10 && fatal.length === 0; number++) {
    await append(wal, 1, [record(number, 40_000)]).catch(() => undefined);
    // The simulated disk finishes its work in microtasks.
    await setImmediate();
  }
  expect(failures).toBeLessThanOrEqual(0);
  return fatal;
}

test.each(["write", "sync"] as const)("a failed %s stops the log only if a second attempt fails too", async (type) => {
  expect(await fatalErrorsAfter(type, 1)).toEqual([]);
  expect(await fatalErrorsAfter(type, 2)).toMatchObject([{ code: "EIO" }]);
});
