/**
 * A lock that ends when its process dies. Node.js cannot lock files, so each process that wants the directory listens on a
 * Unix socket in `guard/`, and then tries the sockets of all others. It has the lock if none of them answers. Of any two
 * processes, the one that began to listen later finds the other.
 *
 * A socket takes no block of the disk, and answers in all containers that share the volume, also while its process is
 * stopped. No name is used twice, so removing a dead socket never hits a new one.
 */
import { createHash, randomBytes } from "node:crypto";
import { once } from "node:events";
import fs from "node:fs";
import { connect, createServer } from "node:net";
import { hostname, tmpdir } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { QuipuError } from "@quipu/core";
import { statOrMissing } from "../ports/known-files.ts";
import { WatchedPath } from "../ports/watched-path.ts";
import { fileProblem } from "../process/file-problem.ts";
import path from "node:path";

const guardName = "guard";
/** A socket does not answer other machines. So its process touches it, and they take it for alive for a while. */
const touchIntervalMs = 1_000;
const touchLastsMs = 5_000;
const retryMs = 20;

export interface DirectoryLock {
  /** Returns a description if another process has removed or replaced the lock, otherwise undefined. */
  findLost(): Promise<string | undefined>;
  close(): Promise<void>;
}

/**
 * Locks a directory. Rejects with DATA_DIRECTORY_IN_USE if this or another process has locked it, otherwise with
 * DATA_DIRECTORY_UNUSABLE.
 */
export async function lockDirectory(directory: string): Promise<DirectoryLock> {
  const guard = path.resolve(directory, guardName);
  const age = process.hrtime.bigint().toString(16).padStart(16, "0");
  const name = `${kernelId()}-${age}-${randomBytes(6).toString("hex")}`;
  const own = path.join(guard, name);
  const server = createServer((socket) => socket.destroy()).on("error", ignore);
  // On the full second, when the process wakes anyway (node-clock.ts).
  const touchLater = (): NodeJS.Timeout => setTimeout(touch, touchIntervalMs - (Date.now() % touchIntervalMs)).unref();
  const touch = (): void => {
    fs.utimes(own, new Date(), new Date(), ignore);
    touching = touchLater();
  };
  let touching = touchLater();
  const close = async (): Promise<void> => {
    clearTimeout(touching);
    server.close();
    await fs.promises.unlink(own).catch(ignore);
  };
  try {
    fs.mkdirSync(guard, { recursive: true, mode: 0o700 });
    await withShortPath(guard, async (short) => {
      await once(server.listen({ path: path.join(short, name), exclusive: true }).unref(), "listening");
      if (!(await outlastOthers(short, name))) throw new QuipuError("DATA_DIRECTORY_IN_USE", `${guard} is locked`);
    });
    const { ino } = fs.statSync(own);
    const find = async (): Promise<string | undefined> =>
      (await statOrMissing(own))?.ino === ino ? undefined : `the lock in ${guardName}/ is gone`;
    const watched = new WatchedPath(guard);
    return { findLost: () => watched.findIfChanged(find), close };
  } catch (cause) {
    await close();
    if (cause instanceof QuipuError) throw cause;
    const text = `cannot acquire the lock, a Unix socket in ${guard}: ${fileProblem(cause)}`;
    throw new QuipuError("DATA_DIRECTORY_UNUSABLE", text, { cause });
  }
}

/** Resolves to true if `own` is the only live socket. In a race, the oldest one waits, and the others give up. */
async function outlastOthers(guard: string, own: string): Promise<boolean> {
  const kernel = kernelId();
  for (const endMs = performance.now() + touchLastsMs + touchIntervalMs; performance.now() < endMs;) {
    const others = fs.readdirSync(guard).filter((name) => name !== own);
    let isAlone = true;
    for (const name of others) {
      const file = path.join(guard, name);
      const isAnswering = await answers(file);
      if (isAnswering && name < own) return false;
      if (isAnswering || (!name.startsWith(kernel) && isTouched(file))) isAlone = false;
    }
    if (isAlone) {
      // An earlier holder may have removed this socket in the moment before it listened. Then nobody would find it.
      if (!fs.existsSync(path.join(guard, own))) return false;
      for (const name of others) fs.rmSync(path.join(guard, name), { recursive: true, force: true });
      return true;
    }
    await sleep(retryMs);
  }
  return false;
}

async function answers(file: string): Promise<boolean> {
  const socket = connect(file);
  try {
    await once(socket, "connect");
    return true;
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code === "ECONNREFUSED" || code === "ECONNRESET" || code === "ENOENT" || code === "ENOTSOCK") return false;
    // A stopped process has a full queue of connections.
    if (code === "EAGAIN") return true;
    throw error;
  } finally {
    socket.destroy();
  }
}

function isTouched(file: string): boolean {
  const stats = fs.statSync(file, { throwIfNoEntry: false });
  return stats?.isSocket() === true && Math.abs(Date.now() - stats.mtimeMs) < touchLastsMs;
}

/** Returns a word that is the same for all processes that can reach each other's sockets. */
function kernelId(): string {
  const bootId = "/proc/sys/kernel/random/boot_id";
  const id = fs.existsSync(bootId) ? fs.readFileSync(bootId) : hostname();
  return createHash("sha256").update(id).digest("hex").slice(0, 12);
}

/** Runs `action` with a short path to the directory, because the address of a socket is cut after about 100 bytes. */
async function withShortPath(directory: string, action: (short: string) => Promise<void>): Promise<void> {
  if (fs.existsSync("/proc/self/fd")) {
    const descriptor = fs.openSync(directory, "r");
    return await action(`/proc/self/fd/${descriptor}`).finally(() => fs.closeSync(descriptor));
  }
  const link = path.join(tmpdir(), randomBytes(4).toString("hex"));
  fs.symlinkSync(directory, link);
  await action(link).finally(() => fs.unlinkSync(link));
}

function ignore(): void {
  // The lock holds without this step.
}
