/** A warning that a rule has raised, and its encoding (docs/design/state-machine.md#warnings). */
import { type Codec, codec, type Int64, type Lsn } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { copiedKeyFields } from "../../common/codec-fields.ts";
import { clientDatabaseOf, clientKeyOf, fieldOf, firstFieldDatabase } from "../../common/field-name.ts";
import type { KeyName, Position } from "../../common/keys.ts";
import type { WarningEnd } from "../rules/warning-level.ts";

/** A report that a counter, or a field of a hash, was beyond a threshold of its rule after a record. */
export interface Warning extends KeyName {
  /** The record, and a number among the warnings of that record. */
  readonly position: Position;
  /** Log time. */
  readonly atMs: number;
  readonly end: WarningEnd;
  readonly limit: Int64;
  /** The value after the record. */
  readonly value: Int64;
}

/** The name in a warning, as clients know it. `field` is null for a counter. */
export interface WarnedName extends KeyName {
  readonly field: Uint8Array | null;
}

export function warnedName({ database, key }: KeyName): WarnedName {
  const field = database < firstFieldDatabase ? null : fieldOf(key);
  return { database: clientDatabaseOf(database), key: clientKeyOf(database, key), field };
}

export function warningSlot({ key }: Warning): number {
  return keySlot(key);
}

/** A warning without its position, which is in the store key. */
export const warningCodec: Codec<Omit<Warning, "position">> = codec.struct<Omit<Warning, "position">>({
  ...copiedKeyFields,
  atMs: codec.varint,
  end: codec.oneOf(["below", "above"]),
  limit: codec.int64,
  value: codec.int64,
});

/** Compares two positions; negative if `left` comes first. */
export function comparePositions(left: Position, right: Position): number {
  return left.lsn - right.lsn || left.index - right.index;
}

export const noPosition: Position = { lsn: 0 as Lsn, index: 0 };
