/**
 * The heavy work of the store: sorting, compacting and verifying files. A job is plain data and uses nothing but the disk,
 * so a server runs it on another thread, and the simulator calls it directly.
 */
import { type Disk, QuipuError } from "@quipu/core";
import { type Slots, SlotSet } from "@quipu/routing";
import { EntryCursor } from "@quipu/tables/common/store-entry";
import { endOf } from "@quipu/tables/retained/retained-entry";
import { IndexBuilder } from "./file-index.ts";
import { filesOn, readNewest } from "./reader.ts";
import {
  damagedAt,
  type FilePart,
  type Interval,
  NewFile,
  newNameHash,
  openStateFile,
  readFailed,
  type StateFile,
} from "./state-file.ts";
import { sortEntries } from "./sort.ts";
import { FileWriter } from "./writer.ts";

/** The facts of a checkpoint that decide which retained entries it still needs. */
export interface Horizon {
  /** The retention time. */
  readonly nowMs: number;
  readonly epoch: number;
  /** Undefined if the shard was never split. */
  readonly slots: readonly Slots[] | undefined;
}

/** The content of a new file. */
export interface FileContent {
  /** Entries in any order, in a buffer that the job takes over; or files, oldest first. */
  readonly from: Uint8Array<ArrayBuffer> | readonly FilePart[];
  /** True if no older file has entries that deletions must hide. */
  readonly dropsDeletions: boolean;
  /** Set for a file of retained entries. `expected` estimates how many it will have. */
  readonly retained?: Horizon & { readonly expected: number };
  readonly interval?: Interval;
}

export interface WriteJob extends FileContent {
  readonly type: "write";
  readonly path: string;
  readonly blockBytes: number;
}

/** Checks that the file at `path` is `file`. */
export interface VerifyJob {
  readonly type: "verify";
  readonly path: string;
  readonly file: StateFile;
}

export type Job = WriteJob | VerifyJob;

/** Runs a job like {@link runJob}, perhaps on another thread. */
export type JobRunner = (job: Job, signal: AbortSignal | undefined) => Promise<StateFile>;

/**
 * Resolves to the file at the job's path, whose content is durable. Rejects with STORE_CORRUPT, a DiskError, or
 * SHUTTING_DOWN if it is aborted. The caller removes what a failed job has left. A check awaits `pace` after each read.
 */
export function runJob(
  disk: Disk,
  job: Job,
  signal: AbortSignal | undefined,
  pace?: (bytes: number) => Promise<void>,
): Promise<StateFile> {
  const checkSignal = (): void => {
    if (signal?.aborted === true) throw new QuipuError("SHUTTING_DOWN", "work on a state file was abandoned");
  };
  return job.type === "write" ? write(disk, job, checkSignal) : verify(disk, job, checkSignal, pace);
}

/** Returns the number of bytes that a job reads. */
export function bytesOfJob(job: Job): number {
  if (job.type === "verify") return job.file.bytes;
  return job.from instanceof Uint8Array ? job.from.length : job.from.reduce((sum, { bytes }) => sum + bytes, 0);
}

async function write(disk: Disk, job: WriteJob, checkSignal: () => void): Promise<StateFile> {
  const { from, retained, dropsDeletions } = job;
  const slots = retained?.slots && SlotSet.of(retained.slots);
  const file = await NewFile.create(disk, job.path);
  try {
    const writer = new FileWriter(
      file,
      job.blockBytes,
      retained && new IndexBuilder(retained.expected, retained.nowMs),
    );
    const add = (entry: EntryCursor): void => {
      if (entry.isDeletion && dropsDeletions) return;
      if (retained !== undefined && (endOf(entry) <= retained.nowMs || slots?.has(entry.slot) === false)) return;
      writer.add(entry);
    };
    if (from instanceof Uint8Array) {
      const [entry, starts] = [new EntryCursor(), sortEntries(from)];
      for (let at = 0; at < starts.length; at++) {
        entry.moveTo(from, starts[at] as number, from.length);
        add(entry);
        if (writer.isFull) await writer.flush();
      }
    } else {
      await readNewest(from, filesOn(disk), add, async () => {
        checkSignal();
        if (writer.isFull) await writer.flush();
      });
    }
    const written = await writer.finish(retained?.epoch, job.interval);
    await file.sync();
    return written;
  } finally {
    await file.close();
  }
}

const verifiedBytesAtOnce = 256 * 1024;

async function verify(
  disk: Disk,
  { file, path }: VerifyJob,
  checkSignal: () => void,
  pace: ((bytes: number) => Promise<void>) | undefined,
): Promise<StateFile> {
  const open = (): ReturnType<typeof openStateFile> => openStateFile(disk, file, path);
  const [opened, hash] = [await open(), newNameHash()];
  try {
    const buffer = new Uint8Array(Math.min(file.bytes, verifiedBytesAtOnce));
    for (let at = 0; at < file.bytes; at += buffer.length) {
      checkSignal();
      const count = await opened.read(buffer, at).catch((error: unknown) => readFailed(error, file, at));
      hash.update(buffer.subarray(0, count));
      await pace?.(count);
    }
  } finally {
    await opened.close();
  }
  if (hash.digest("hex") === file.name) return file;
  // The reader throws with the offset if a block is damaged.
  await readNewest([file], open, () => undefined, checkSignal);
  throw damagedAt(file, file.index?.offset ?? 0, "the content does not match the hash in its name");
}
