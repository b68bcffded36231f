/**
 * Q.HOLD: reserves amounts of counters for a limited time. array of the held amounts | error. While the hold is open,
 * the same request gets the same reply.
 */
import type { ByteReader, ByteWriter } from "@quipu/core";
import {
  itemsMax,
  readFlag,
  readOptionalBytes,
  writeFlag,
  writeItemCount,
  writeOptionalBytes,
} from "../common/codec-fields.ts";
import type { Hold } from "../holds/commands.ts";
import { openHold } from "../holds/open-hold.ts";
import { type Amount, readSpread, type SharedRequest, type Spread, writeSpread } from "../tables/holds/hold.ts";
import { readName, type TakeKey, writeName, type WriteKind } from "./kind.ts";

export const hold: WriteKind<Hold> = {
  type: "hold",
  opcode: 40,
  level: 1,
  mode: "write",
  on: "anything",
  keys({ key, amounts }, take) {
    take(key);
    takeAmounts(amounts, take);
  },
  growsOnly: () => true,
  write(writer, operation) {
    writeName(writer, operation);
    writer.int64(operation.lifetimeMs);
    writeOptionalBytes(writer, operation.owner);
    writeFlag(writer, operation.upTo);
    writeAmounts(writer, operation.amounts);
    writeSpread(writer, operation.spread);
    if (operation.spread === null) return;
    writer.u32(operation.spread.request.low);
    writer.u32(operation.spread.request.high);
  },
  read(reader) {
    const { database, key } = readName(reader);
    const lifetimeMs = reader.safeInteger();
    const owner = readOptionalBytes(reader);
    const upTo = readFlag(reader);
    const amounts = readAmounts(reader);
    const spread = readSpread(reader);
    const shared = spread === null ? null : withRequest(spread, { low: reader.u32() | 0, high: reader.u32() | 0 });
    return { type: "hold", database, key, lifetimeMs, owner, upTo, amounts, spread: shared };
  },
  apply: openHold,
};

/** Spelled out, because V8 takes microseconds to add a property to a copy. */
function withRequest(spread: Spread, request: SharedRequest): Hold["spread"] {
  if (spread.type === "part") return { type: "part", primary: spread.primary, request };
  return { type: "primary", places: spread.places, parts: spread.parts, request };
}

/** Holds only add to their counters, so they wait for no other additions. */
export function takeAmounts(amounts: readonly Amount[], take: TakeKey): void {
  for (const { key } of amounts) take(key, "add");
}

export function writeAmounts(writer: ByteWriter, amounts: readonly Amount[]): void {
  writeItemCount(writer, amounts.length);
  for (const { key, delta } of amounts) {
    writer.bytesWithLength(key);
    writer.int64(delta);
  }
}

export function readAmounts(reader: ByteReader): Amount[] {
  // An empty key and a small amount have 6 bytes.
  const count = reader.itemCount(itemsMax, 6);
  const amounts: Amount[] = [];
  for (let at = 0; at < count; at++) amounts.push({ key: reader.bytes(), delta: reader.int64() });
  return amounts;
}
