/** The manifest of a checkpoint: one line of JSON, so that operators can read it, and a line with its CRC-32. */
import { crc32 } from "node:zlib";
import { QuipuError, requireSupported } from "@quipu/core";
import { z } from "zod";
import type { StateFile } from "./state-file.ts";

/** The state of a shard at one position of its log. Snapshots and backups describe their states in the same way. */
export interface Checkpoint {
  readonly position: number;
  /** The state hash at that position. */
  readonly stateHash: string;
  /** The files of the tables that are in memory, oldest first. The first is the base; the others have changes. */
  readonly files: readonly StateFile[];
  /** The files of retained entries, oldest first. */
  readonly retained: readonly StateFile[];
  /** The number of retained entries that were deleted on purpose: see {@link RetainedTable.dropped}. */
  readonly dropped: number;
}

/**
 * Data that the log needs to continue after a stored state, in the log's own format. With it, a node can serve its
 * store as a snapshot without a quorum, and can tell its log at a start which position is certainly committed.
 */
export interface StoredLogStart {
  /** Member whose log wrote it. If a node loses its log, it gets a new member id and a new log, but keeps the store. */
  readonly member: number;
  /** False if it came from another member, so that this member's log may differ below it. */
  readonly isOwn: boolean;
  readonly bytes: Uint8Array;
}

/** A checkpoint in a store. */
export interface Manifest extends Checkpoint {
  /** The store writes it, so that a manifest under the name of another shard is noticed. */
  readonly shard?: number | undefined;
  readonly logStart?: StoredLogStart | undefined;
  /**
   * The shards to which splits have given keys of the previous checkpoint. The store refuses the manifest while it
   * awaits one of them, because those keys would then be in no checkpoint.
   */
  readonly children?: readonly number[] | undefined;
  /** True if the state differs from that of a majority, and must never be used. */
  readonly isRejected?: boolean | undefined;
}

const count = z.number().int().min(0);
/** The pattern also keeps a forged manifest from naming a file outside its directory. */
export const fileNamePattern: RegExp = /^[0-9a-f]{64}$/;
const file = {
  name: z.string().regex(fileNamePattern, "not the name of a state file"),
  bytes: count.min(1),
  entries: count,
  interval: z.object({ after: count, upTo: count }).optional(),
};
const index = z.object({ offset: count, checksum: count, blocksHash: z.string(), epoch: count });
const isPossible = (each: StateFile): boolean => each.entries < each.bytes && (each.index?.offset ?? 0) < each.bytes;

export const checkpointSchema: z.ZodType<Checkpoint> = z.object({
  position: count,
  stateHash: z.string(),
  // A repaired file may repeat a few entries of other files, so this can be negative.
  dropped: z.number().int(),
  files: z.array(z.object(file).refine(isPossible)),
  retained: z.array(z.object({ ...file, index }).refine(isPossible)),
});

const format = 1;
const bytesSchema = z.string().transform((text) => new Uint8Array(Buffer.from(text, "base64")));
const manifestSchema = checkpointSchema.and(
  z.object({
    format: z.literal(format),
    shard: count.optional(),
    logStart: z.object({ member: count, isOwn: z.boolean(), bytes: bytesSchema }).optional(),
    children: z.array(count).optional(),
    isRejected: z.boolean().optional(),
  }),
);

/** Returns all files of a checkpoint, each once, in the order in which they travel. */
export function filesOf({ files, retained }: Pick<Checkpoint, "files" | "retained">): readonly StateFile[] {
  return [...new Map([...files, ...retained].map((each) => [each.name, each])).values()];
}

/** Returns only the fields of a checkpoint. */
export function checkpointOf({ position, stateHash, dropped, files, retained }: Checkpoint): Checkpoint {
  return { position, stateHash, dropped, files, retained };
}

export function entriesIn(files: readonly Pick<StateFile, "entries">[]): number {
  return files.reduce((sum, { entries }) => sum + entries, 0);
}

export function bytesOf(files: readonly StateFile[]): number {
  return files.reduce((sum, { bytes }) => sum + bytes, 0);
}

export function encodeManifest(manifest: Manifest): Uint8Array {
  const { logStart: start, isRejected, shard } = manifest;
  const children = manifest.children?.length === 0 ? undefined : manifest.children;
  const logStart = start && { ...start, bytes: Buffer.from(start.bytes).toString("base64") };
  const text = JSON.stringify({ format, ...checkpointOf(manifest), shard, logStart, children, isRejected });
  return new TextEncoder().encode(`${text}\n${crc32(text)}\n`);
}

/** Throws STORE_CORRUPT, VERSION_TOO_OLD or VERSION_TOO_NEW. `name` is for its message. */
export function decodeManifest(bytes: Uint8Array, name: string): Manifest {
  const damaged = (what: string): QuipuError => new QuipuError("STORE_CORRUPT", `${name} is damaged: ${what}`);
  const [text = "", checksum] = new TextDecoder().decode(bytes).split("\n");
  if (checksum !== String(crc32(text))) throw damaged("it fails its checksum");
  let json: unknown;
  try {
    json = JSON.parse(text);
  } catch {
    throw damaged("it is not JSON");
  }
  requireSupported(`${name} has format`, z.object({ format: count }).safeParse(json).data?.format ?? format, format);
  const parsed = manifestSchema.safeParse(json);
  if (parsed.success) return parsed.data;
  const [issue] = parsed.error.issues;
  throw damaged(`${issue?.path.join(".")}: ${issue?.message}`);
}
