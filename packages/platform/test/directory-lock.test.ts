/** The lock of a directory: one holder at a time, and none after its process has died. */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { linkSync, readdirSync, statSync, utimesSync, writeFileSync } from "node:fs";
import path from "node:path";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, onTestFinished, test, vi } from "vitest";
import { lockDirectory } from "../src/data-directory/directory-lock.ts";

const root = temporaryDirectory();
const inUse = { code: "DATA_DIRECTORY_IN_USE" };

/** Returns the name that a holder of the directory's lock has had. */
async function earlierName(directory: string, whileHeld?: (socket: string) => void): Promise<string> {
  const lock = await lockDirectory(directory);
  const [name = ""] = readdirSync(path.join(directory, "guard"));
  whileHeld?.(path.join(directory, "guard", name));
  await lock.close();
  return name;
}

async function otherHolder(directory: string): Promise<ChildProcess> {
  const script = `net.createServer().listen({ path: "./${await earlierName(directory)}", backlog: 1 }, console.log)`;
  const child = spawn(process.execPath, ["-e", script], { cwd: path.join(directory, "guard") });
  onTestFinished(() => void child.kill("SIGKILL"));
  await once(child.stdout, "data");
  return child;
}

test("exactly one of many racing attempts gets the lock, also on a long path", async () => {
  const directory = path.join(root, "long".repeat(50), "a");
  const attempts = await Promise.allSettled(Array.from({ length: 8 }, () => lockDirectory(directory)));
  expect(attempts.filter(({ status }) => status === "rejected")).toMatchObject(Array(7).fill({ reason: inUse }));
  await expect(lockDirectory(directory)).rejects.toMatchObject(inUse);
  await (await lockDirectory(path.join(directory, "../b"))).close();
  for (const attempt of attempts) if (attempt.status === "fulfilled") await attempt.value.close();
  expect(readdirSync(path.join(directory, "guard"))).toEqual([]);
  await (await lockDirectory(directory)).close();
});

test("a stopped process keeps the lock, and a killed one leaves nothing in the way", async () => {
  const directory = path.join(root, "killed");
  const holder = await otherHolder(directory);
  holder.kill("SIGSTOP");
  for (let attempt = 0; attempt < 5; attempt++) await expect(lockDirectory(directory)).rejects.toMatchObject(inUse);
  holder.kill("SIGKILL");
  await once(holder, "exit");
  writeFileSync(path.join(directory, "guard/no socket"), "");
  const lock = await lockDirectory(directory);
  expect(await lock.findLost()).toBeUndefined();
  expect(readdirSync(path.join(directory, "guard"))).toHaveLength(1);
  await lock.close();
});

test("a process on another machine keeps the lock while it touches its socket", async () => {
  const directory = path.join(root, "shared");
  const foreign = path.join(directory, "guard/of another kernel");
  await earlierName(directory, (socket) => linkSync(socket, foreign));
  let nowMs = 0;
  onTestFinished(() => void vi.restoreAllMocks());
  vi.spyOn(performance, "now").mockImplementation(() => (nowMs += 1_000));
  vi.spyOn(Date, "now").mockReturnValue(statSync(foreign).mtimeMs);
  await expect(lockDirectory(directory)).rejects.toMatchObject(inUse);
  utimesSync(foreign, 0, new Date(Date.now() - 6_000));
  await (await lockDirectory(directory)).close();
});

test("the error for a lock that cannot be created has a reason", async () => {
  const locking = lockDirectory(path.join(import.meta.filename, "below-a-file"));
  await expect(locking).rejects.toMatchObject({ name: "QuipuError", code: "DATA_DIRECTORY_UNUSABLE" });
});
