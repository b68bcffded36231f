/**
 * Writes counters, strings, hashes, sets and rules page by page: as CSV or JSON lines, which `quipu import` reads, or as
 * commands for Redis, which `redis-cli --pipe` reads.
 */
import { appendCommand, encodeCommand, encodeUtf8, RespWriter } from "@quipu/protocol";
import { csvHeader, writeCsvRow } from "./csv-format.ts";
import { writeCustomerPlanLine, writeJsonLine, writeKeyRuleLine, writePeriodLine } from "./json-lines-format.ts";
import type { BoundedEntry, QuipuReader } from "./quipu-reader.ts";

export const exportFormats = ["jsonl", "csv", "redis"] as const;
export type ExportFormat = (typeof exportFormats)[number];

export interface ExportOptions {
  readonly reader: QuipuReader;
  readonly format: ExportFormat;
  /** Exports only the keys and the rules' prefixes that begin with this text. */
  readonly prefix: string;
  /** The database of the reader; 0 by default. Commands for Redis select it, unless it is 0. */
  readonly database?: number;
  /** Resolves when more can be written. */
  readonly write: (bytes: Uint8Array) => Promise<void>;
  readonly onProgress?: (entries: number) => void;
}

export interface ExportResult {
  entries: number;
  rules: number;
  /** The number of entries that were left out because CSV cannot represent them. */
  omitted: number;
}

export async function exportAll(options: ExportOptions): Promise<ExportResult> {
  const { reader, format, prefix, database = 0, write, onProgress } = options;
  const result: ExportResult = { entries: 0, rules: 0, omitted: 0 };
  if (format === "csv") await write(encodeUtf8(csvHeader));
  if (format === "redis" && database !== 0) await write(encodeCommand(["SELECT", String(database)]));
  if (format === "jsonl") {
    // Plans and rules come first, so that they apply to the counters when those are imported.
    for (const { plans } of await reader.plans(prefix)) {
      await write(encodeUtf8(`${JSON.stringify(plans)}\n`));
      result.rules += 1;
    }
    for (const [rule, properties] of await reader.rules(prefix)) {
      // A rule that only holds plans has no words.
      if (properties === "") continue;
      await write(encodeUtf8(`${JSON.stringify({ rule, properties })}\n`));
      result.rules += 1;
    }
    for await (const page of reader.customerPlans(prefix)) {
      await write(encodeUtf8(page.map(writeCustomerPlanLine).join("")));
      result.rules += page.length;
    }
    for await (const page of reader.periods(prefix)) {
      await write(encodeUtf8(page.map(writePeriodLine).join("")));
      result.rules += page.length;
    }
    for await (const page of reader.keyRules(prefix)) {
      await write(encodeUtf8(page.map(writeKeyRuleLine).join("")));
      result.rules += page.length;
    }
  }
  for await (const page of reader.pages(prefix)) {
    const written = format === "csv" ? page.map(writeCsvRow).filter((row) => row !== undefined) : [];
    const count = format === "csv" ? written.length : page.length;
    if (format === "redis") await write(redisCommands(page));
    else await write(encodeUtf8((format === "csv" ? written : page.map(writeJsonLine)).join("")));
    result.entries += count;
    result.omitted += page.length - count;
    onProgress?.(result.entries);
  }
  return result;
}

function redisCommands(page: readonly BoundedEntry[]): Uint8Array {
  const out = new RespWriter(2, (bytes) => Buffer.allocUnsafe(bytes));
  for (const { key, field, memberOf, value, expiresAtMs, isFirstOfKey } of page) {
    // Redis may have fields or members that were removed in Quipu, another expiry, or another type.
    if (isFirstOfKey === true) appendCommand(out, ["DEL", key]);
    if (field !== undefined) {
      if (memberOf === undefined) appendCommand(out, ["HSET", key, field, value]);
      else appendCommand(out, memberOf === "set" ? ["SADD", key, field] : ["ZADD", key, value, field]);
      if (expiresAtMs !== null) appendCommand(out, ["PEXPIREAT", key, String(expiresAtMs)]);
      continue;
    }
    appendCommand(out, ["SET", key, value, ...(expiresAtMs === null ? [] : ["PXAT", String(expiresAtMs)])]);
  }
  return out.take();
}
