/** An entry that is copied from one store to another: a counter, a string, or a field of a hash. */
import { int64Parse } from "@quipu/core";

export interface EntryName {
  readonly key: Uint8Array;
  /** The field of a hash. Undefined if the key is not a hash. */
  readonly field?: Uint8Array | undefined;
}

export interface Entry extends EntryName {
  readonly value: Uint8Array;
  /** The Unix time in milliseconds at which the key expires. Null if it does not expire. */
  readonly expiresAtMs: number | null;
}

/** Separates key and field in a name. No byte maps to this character. */
const fieldMark = "\u0100";

/** Encodes a name with one character for each byte, so that it can be the key of a map. */
export function nameText({ key, field }: EntryName): string {
  return field === undefined ? latin1(key) : `${latin1(key)}${fieldMark}${latin1(field)}`;
}

export function nameFrom(text: string): EntryName {
  const end = text.indexOf(fieldMark);
  if (end < 0) return { key: Buffer.from(text, "latin1") };
  return { key: Buffer.from(text.slice(0, end), "latin1"), field: Buffer.from(text.slice(end + 1), "latin1") };
}

function latin1(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString("latin1");
}

/** The exact integer, or undefined if the value is another string. */
export function integerOf(value: Uint8Array): bigint | undefined {
  const integer = int64Parse(value);
  return integer === undefined ? undefined : BigInt(integer);
}

export function isEqual(left: Uint8Array, right: Uint8Array): boolean {
  return Buffer.compare(left, right) === 0;
}

/** Decodes bytes for a message, and shortens a long text. Bytes that are not UTF-8 appear as replacement characters. */
export function shownText(bytes: Uint8Array): string {
  const text = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString("utf8");
  return text.length <= shownCharactersMax ? text : `${text.slice(0, shownCharactersMax)}…`;
}

/** Formats a name with a space between key and field, as in the messages of the server. */
export function shownName({ key, field }: EntryName): string {
  return field === undefined ? shownText(key) : `${shownText(key)} ${shownText(field)}`;
}

const shownCharactersMax = 60;
