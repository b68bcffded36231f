/**
 * Which user sent each command of a record (decision 0047). Only histories read this; the state machine passes over it.
 *
 * There is a mark wherever the user changes: `varint commands since the last mark | varint user`. User 0 is nobody, as before the first
 * mark. The others are numbered from 1 on in their record, and the first mark of each has its name behind it, in ASCII with its length.
 */
import { ByteReader, ByteWriter, DecodeError, invariant } from "@quipu/core";

const nobody = 0;
/** Printable ASCII, because a history prints names to terminals. The names of users are no longer than this. */
const namePattern = /^[!-~]{1,63}$/;

/** The marks of the record that is being built. */
export class UserMarks {
  readonly #writer = new ByteWriter(0);
  readonly #numbers = new Map<string, number>();
  // Of the last mark.
  #user: string | undefined = undefined;
  #number = nobody;
  #command = 0;

  /** 0: no command has a user. */
  get byteLength(): number {
    return this.#writer.length;
  }

  /** Valid until the next mark. */
  get bytes(): Uint8Array {
    return this.#writer.bytes();
  }

  reset(): void {
    if (this.#writer.length === 0) return;
    this.#writer.reset();
    this.#numbers.clear();
    this.#user = undefined;
    this.#number = nobody;
    this.#command = 0;
  }

  /** -1: the record has no command of this user yet. */
  numberOf(user: string | undefined): number {
    if (user === this.#user) return this.#number;
    return user === undefined ? nobody : (this.#numbers.get(user) ?? -1);
  }

  /** Notes who sent the next command, whose index is `command`. Returns the number of the user. */
  note(command: number, user: string | undefined): number {
    if (user !== this.#user) this.#mark(command, user);
    return this.#number;
  }

  #mark(command: number, user: string | undefined): void {
    const known = this.numberOf(user);
    // Before anything is written, so that the marks of other commands stay readable.
    if (known < 0) invariant(namePattern.test(user ?? ""), `not the name of a user: ${user}`);
    const number = known < 0 ? this.#numbers.size + 1 : known;
    this.#writer.varint(command - this.#command);
    this.#writer.varint(number);
    if (known < 0 && user !== undefined) {
      this.#numbers.set(user, number);
      this.#writer.varint(user.length);
      for (let at = 0; at < user.length; at++) this.#writer.u8(user.charCodeAt(at));
    }
    this.#user = user;
    this.#number = number;
    this.#command = command;
  }
}

/** The user of each command; null: it has none. If the marks cannot be read, no command has one. */
export function readUsers(marks: Uint8Array, commandCount: number): readonly (string | null)[] {
  const reader = new ByteReader();
  reader.reset(marks);
  const users = new Array<string | null>(commandCount).fill(null);
  const names: (string | null)[] = [null];
  let [from, user]: [number, string | null] = [0, null];
  try {
    while (reader.remaining > 0) {
      const command = from + reader.varint();
      const number = reader.varint();
      if (number === names.length) names.push(readName(reader));
      const next = names[number];
      if (next === undefined || command >= commandCount) throw new DecodeError(`user ${number} at command ${command}`);
      users.fill(user, from, command);
      [from, user] = [command, next];
    }
    return users.fill(user, from);
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    return users.fill(null);
  }
}

function readName(reader: ByteReader): string {
  const name = reader.bytes().reduce((text, byte) => text + String.fromCharCode(byte), "");
  if (!namePattern.test(name)) throw new DecodeError("not the name of a user");
  return name;
}
