/** Lists the records in the files of an old write-ahead log. They also have those that a checkpoint has made needless. */
import { existsSync, readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import type { OldCode } from "./old-types.ts";

/** Also visits bytes that are no record of a shard, and records that were never committed. */
export function eachLoggedRecord(code: OldCode, directory: string, visit: (record: Uint8Array) => void): void {
  const log = path.join(directory, "wal");
  const segments = existsSync(log) ? readdirSync(log).filter((name) => code.segmentNumber(name) !== undefined) : [];
  const visitEntry = ({ payload }: { readonly payload: Uint8Array }): void => {
    // The engines local, raft and multi-paxos each store a record in their own way.
    for (const record of [payload, code.decodeEntry(1, payload)?.data, code.decodeJournalRecord(payload)?.entry?.data])
      if (record !== undefined) visit(record);
  };
  for (const name of segments) {
    const bytes = new Uint8Array(readFileSync(path.join(log, name)));
    const view = new DataView(bytes.buffer);
    for (let at = 0; ;) {
      const header = code.readFrameHeader(bytes, view, at);
      if (header === undefined || !code.openFrameBody(bytes, view, at, header)) break;
      code.forEachEntry(bytes, view, at, header.lengthBytes, false, visitEntry);
      at += code.paddedBytes(header.lengthBytes);
    }
  }
}
