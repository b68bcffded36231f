/**
 * A disk that can be slow, hang or fill up: ext4 on a loop device, whose blocks disk-server.ts serves. The fault lies
 * below the file system, so it is the same for every program, whatever system calls it makes.
 */
import { execFile, spawnSync } from "node:child_process";
import { existsSync, mkdirSync, renameSync, truncateSync, writeFileSync } from "node:fs";
import { mkdir, readdir, rm, statfs } from "node:fs/promises";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { findProgram, ServerProcess, TemporaryDirectory } from "@quipu/processes";

/** The image is sparse. The last 3 % of this size are more than a server writes in a run. */
const diskBytes = 16 * 2 ** 30;
const startTimeoutMs = 60_000;
const program = fileURLToPath(new URL("./disk-server.ts", import.meta.url));
const run = promisify(execFile);

/** Returns the reason why this machine cannot have virtual disks, or undefined if it can. */
export async function virtualDiskMissing(): Promise<string | undefined> {
  if (process.getuid?.() !== 0) return "only root may mount a disk";
  const absent = [
    ...["/dev/fuse", "/dev/loop-control"].filter((device) => !existsSync(device)),
    ...["mount", "mkfs.ext4", "fallocate"].filter((name) => findProgram(name) === undefined),
  ];
  if (absent.length > 0) return `this machine has no ${absent.join(", ")}`;
  try {
    (await VirtualDisk.mount()).remove();
    return undefined;
  } catch (error) {
    return `a disk cannot be mounted: ${String(error).replaceAll(/\s+/g, " ").slice(0, 200)}`;
  }
}

export class VirtualDisk {
  readonly #directory = new TemporaryDirectory("disk");
  readonly #server: ServerProcess;
  readonly #onExit = (): void => this.remove();

  private constructor() {
    for (const name of ["device", "image"]) writeFileSync(this.#path(name), "");
    truncateSync(this.#path("image"), diskBytes);
    mkdirSync(this.#path("files"));
    this.setSyncMs(0);
    this.#server = new ServerProcess({
      name: "the server of a virtual disk",
      program: process.execPath,
      arguments: ["--import", "tsx", program, ...["device", "image", "sync-ms"].map((name) => this.#path(name))],
    });
    // This must come first: a directory with a mount in it cannot be removed.
    process.prependOnceListener("exit", this.#onExit);
  }

  static async mount(): Promise<VirtualDisk> {
    const disk = new VirtualDisk();
    try {
      await disk.#server.untilReady(() => disk.#server.stdout.includes("mounted"), startTimeoutMs);
      // Without a journal, one sync of a file is one sync of the device.
      await run("mkfs.ext4", ["-q", "-O", "^has_journal", "-m", "0", "-T", "largefile", disk.#path("image")]);
      await run("mount", ["-t", "ext4", "-o", "loop,noinit_itable", disk.#path("device"), disk.#path("files")]);
      return disk;
    } catch (error) {
      disk.remove();
      throw error;
    }
  }

  /** Deletes all files, and returns a new directory for a server's data. */
  async wipe(): Promise<string> {
    const files = this.#path("files");
    this.setSyncMs(0);
    for (const name of await readdir(files)) await rm(path.join(files, name), { recursive: true });
    await mkdir(path.join(files, "data"), { mode: 0o700 });
    return path.join(files, "data");
  }

  /** The disk does nothing else during a sync. */
  setSyncMs(syncMs: number): void {
    writeFileSync(this.#path("next"), String(syncMs));
    renameSync(this.#path("next"), this.#path("sync-ms"));
  }

  /** Stops all reads, writes and syncs of the device, until the returned function is called. */
  hang(): () => void {
    this.#server.signal("SIGSTOP");
    return () => this.#server.signal("SIGCONT");
  }

  /** Adds a file so large that this share of the disk is used. */
  async fill(share: number): Promise<void> {
    const { blocks, bavail, bsize } = await statfs(this.#path("files"));
    const bytes = Math.round(bavail - blocks * (1 - share)) * bsize;
    await run("fallocate", ["--length", String(bytes), path.join(this.#path("files"), "filler")]);
  }

  /** Synchronous, so that it can run when the process exits. The kernel frees the loop device with its last user. */
  remove(): void {
    process.off("exit", this.#onExit);
    // The end of the server fails all waiting requests, so that no process stays in an uninterruptible sleep.
    this.#server.signal("SIGKILL");
    for (const name of ["files", "device"]) spawnSync("umount", ["--lazy", "--no-canonicalize", this.#path(name)]);
    this.#directory.remove();
  }

  #path(name: string): string {
    return path.join(this.#directory.path, name);
  }
}
