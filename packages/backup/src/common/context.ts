/** The ports and helpers that the whole package shares: the location of backups, the log, dates and timeouts. */
import { type Clock, QuipuError, type Random } from "@quipu/core";
import type { BlobStore } from "@quipu/log";

/** The content of a key file. */
export type BackupKey = Uint8Array;

/** Called with the name of a file, and the number of its bytes that have been read so far. */
export type OnRead = (name: string, offset: number) => void;

/** A directory or bucket with backups and archives, and everything that is needed to read and write its files. */
export interface BackupLocation {
  readonly blobs: BlobStore;
  /** Undefined if the files are not encrypted. */
  readonly key: BackupKey | undefined;
  /** The version of Quipu that is written into new backups. */
  readonly version: string;
  readonly clock: Clock;
  /** The source of ids and salts. Outside tests it must be cryptographically strong, or keys of files would repeat. */
  readonly random: Random;
  /** Compresses with Brotli (RFC 7932), or returns its argument. A server does this on another thread. */
  readonly compress: (bytes: Uint8Array) => Promise<Uint8Array>;
  /** Called with the progress of reading each file. */
  readonly onRead?: OnRead;
}

/** Formats an error for the server's log. An unexpected error includes its stack trace. */
export function errorText(error: unknown): string {
  if (error instanceof QuipuError) return error.message;
  return error instanceof Error ? (error.stack ?? error.message) : String(error);
}

export function randomBytes(random: Random, length: number): Buffer {
  return Buffer.from(Array.from({ length }, () => random.below(256)));
}

/** Formats milliseconds since the epoch as an ISO 8601 time in UTC. */
export function timeText(ms: number): string {
  // oxlint-disable-next-line no-restricted-globals -- a conversion, which reads no clock
  return new Date(ms).toISOString();
}

/** Parses an ISO 8601 time into milliseconds since the epoch. Returns NaN if the text is not a time. */
export function parseTime(text: string): number {
  // oxlint-disable-next-line no-restricted-globals -- a conversion, which reads no clock
  return Date.parse(text);
}
