/** The codecs of the fields of messages, with their bounds. */
import { type LogIndex, type MemberId, membersMax, type Term } from "@quipu/consensus";
import { type ByteReader, type Codec, codec, DecodeError, InvariantViolation } from "@quipu/core";
import { keepable } from "./blocks.ts";
import { randomIdEnd } from "./peer-limits.ts";

// Throws InvariantViolation. Writers call this instead of invariant(...), which would build its message at every call,
// because they run for every entry.
export function outOfBounds(what: string, value: number): never {
  throw new InvariantViolation(`${what} out of bounds: ${value}`);
}

export function refuse(what: string): never {
  throw new DecodeError(what);
}

// A varint is a safe integer >= 0, which is all that terms and indexes require.
export const term = codec.varint as unknown as Codec<Term>;
export const index = codec.varint as unknown as Codec<LogIndex>;

/** A number that is counted from 1. */
export const positive: Codec<number> = codec.checked(
  codec.varint,
  (value) => value === 0 && "0 in a field that counts from 1",
);

export const member = codec.checked(codec.u32, (id) => id === 0 && "member 0") as unknown as Codec<MemberId>;

/** 0 on the wire means "no member", because no member has that id. */
export const maybeMember: Codec<MemberId | undefined> = {
  bytesMin: member.bytesMin,
  write: (writer, id) => (id === undefined ? writer.u32(0) : member.write(writer, id)),
  read: (reader) => (reader.u32() || undefined) as MemberId | undefined,
};

/** A list of at most `membersMax` members, in ascending order. */
export const members: Codec<readonly MemberId[]> = codec.checked(
  codec.list(member, membersMax),
  (ids) => !isAscending(ids) && "members out of order",
);

export function isAscending(numbers: readonly number[]): boolean {
  return numbers.every((number, index) => index === 0 || number > (numbers[index - 1] as number));
}

/** A random id below 2^48: six bytes, because a varint would save nothing. */
export const randomId: Codec<number> = {
  bytesMin: 6,
  write(writer, value) {
    if (!(Number.isInteger(value) && value >= 0 && value < randomIdEnd)) outOfBounds("random id", value);
    writer.u32(value % 0x1_0000_0000);
    writer.u16(Math.floor(value / 0x1_0000_0000));
  },
  read: (reader) => reader.u32() + reader.u16() * 0x1_0000_0000,
};

/** Bytes with their length, such as a record. The caller may keep them. */
export const keptBytes: Codec<Uint8Array> = { ...codec.bytes, read: (reader) => keepable(reader.bytes()) };

export function bytesUpTo(bytesMax: number): Codec<Uint8Array> {
  return codec.checked(keptBytes, ({ length }) => length > bytesMax && `${length} bytes, limit ${bytesMax}`);
}

/** The value that `read` decodes from all of `bytes`; undefined if they are not exactly one valid encoding. */
export function decodeWhole<Value>(
  bytes: Uint8Array,
  reader: ByteReader,
  read: (reader: ByteReader) => Value,
): Value | undefined {
  reader.reset(bytes);
  try {
    const value = read(reader);
    return reader.remaining === 0 ? value : undefined;
  } catch (error) {
    if (error instanceof DecodeError) return undefined;
    throw error;
  }
}
