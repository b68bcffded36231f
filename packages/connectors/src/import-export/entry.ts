/** An entry that is copied from one store to another: a counter, a string, a field of a hash, or a member of a set. */
import { int64Parse } from "@quipu/core";

export type SetType = "set" | "zset";

export interface EntryName {
  readonly key: Uint8Array;
  /** The field of a hash, or the member of a set or sorted set. Undefined for a counter or a string. */
  readonly field?: Uint8Array | undefined;
  /** The type of the key, if `field` is a member. */
  readonly memberOf?: SetType | undefined;
  /**
   * True for the entry in which an import remembers the expiry of a hash, set or sorted set, whose fields or members may
   * all be new in the next run. Its value is the type of the key.
   */
  readonly isHeader?: boolean | undefined;
}

export interface Entry extends EntryName {
  /** For a member of a sorted set its {@link scoreValue}, and for that of a set nothing. */
  readonly value: Uint8Array;
  /** The Unix time in milliseconds at which the key expires. Null if it does not expire. */
  readonly expiresAtMs: number | null;
  /** True for a field of a hash that is too large to be in memory as a whole. */
  readonly isOfHugeHash?: boolean;
  /** True for the first field or member that was read of its key. */
  readonly isFirstOfKey?: boolean;
}

export const noValue: Uint8Array = new Uint8Array(0);

/** Returns the shortest text of a score, so that equal scores have equal bytes. Undefined if the text is no score. */
export function scoreValue(text: string): Uint8Array | undefined {
  if (/^[+-]?inf(?:inity)?$/i.test(text)) return Buffer.from(text.startsWith("-") ? "-inf" : "inf");
  const score = /^[\d.e+-]+$/i.test(text) ? Number(text) : Number.NaN;
  return Number.isFinite(score) ? Buffer.from(String(score)) : undefined;
}

/** Separates key and field in a name. No byte maps to this character. */
const fieldMark = "\u0100";

/** Encodes a name with one character for each byte, so that it can be the key of a map. */
export function nameText({ key, field, memberOf, isHeader }: EntryName): string {
  if (isHeader === true) return latin1(key) + fieldMark + fieldMark;
  if (field === undefined) return latin1(key);
  return `${latin1(key)}${fieldMark}${latin1(field)}${memberOf === undefined ? "" : fieldMark + memberOf}`;
}

/** Decodes the name of a counter or a field. */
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

/** Formats the value of an entry. The member of a set has none. */
export function shownValue({ memberOf, value }: Entry): string {
  return memberOf === "set" ? "a member" : shownText(value);
}

const shownCharactersMax = 60;
