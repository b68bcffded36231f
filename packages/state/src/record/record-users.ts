/**
 * Encodes the user who sent each command of a record (docs/design/backup.md#history), and the resources that this user
 * had exhausted at the time (docs/design/security.md#user-isolation). The state machine reads these marks only if the
 * header says that some user had exhausted one.
 *
 * There is a mark wherever the user changes: `varint commands since the last mark | varint user`. User 0 means no user,
 * as before the first mark. The others are numbered from 1 in their record, and the first mark of each is followed by
 * its {@link senderOf}, in ASCII with its length.
 */
import { ByteReader, ByteWriter, DecodeError, invariant } from "@quipu/core";
import { readUserName, userNameCodec } from "@quipu/tables/common/codec-fields";

const nobody = 0;
/** Printable ASCII, because a history prints names to terminals. The names of users are no longer than this. */
const senderPattern = /^[!-~]{1,63}(?: [1-9][0-9]{0,2})?$/;

/**
 * Returns a user as the log stores it: the name, followed by a space and the exhausted `resourceBits` if there are any.
 */
export function senderOf(name: string, exhausted: number): string {
  return exhausted === 0 ? name : `${name} ${exhausted}`;
}

export function nameOfSender(sender: string): string {
  return sender.split(" ")[0] as string;
}

export function exhaustedOfSender(sender: string | null): number {
  return Number(sender?.split(" ")[1] ?? 0);
}

/** The marks of the record that is being built. */
export class UserMarks {
  readonly #writer = new ByteWriter(0);
  readonly #numbers = new Map<string, number>();
  // The user of the last mark.
  #user: string | undefined = undefined;
  #number = nobody;
  #command = 0;
  /** True if some sender has exhausted a resource. */
  hasExhausted = false;

  /** The length of the encoded marks; 0 if no command has a user. */
  get byteLength(): number {
    return this.#writer.length;
  }

  /** The encoded marks, valid until the next mark. */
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
    this.hasExhausted = false;
  }

  /** Returns the number of the user in this record, or -1 if the record has no command of this user yet. */
  numberOf(user: string | undefined): number {
    if (user === this.#user) return this.#number;
    return user === undefined ? nobody : (this.#numbers.get(user) ?? -1);
  }

  /** Records the sender of the next command, whose index is `command`. Returns the number of the user. */
  note(command: number, user: string | undefined): number {
    if (user !== this.#user) this.#mark(command, user);
    return this.#number;
  }

  #mark(command: number, user: string | undefined): void {
    const known = this.numberOf(user);
    // Check before anything is written, so that the marks of other commands stay readable.
    if (known < 0) invariant(senderPattern.test(user ?? ""), `not the name of a user: ${user}`);
    const number = known < 0 ? this.#numbers.size + 1 : known;
    this.#writer.varint(command - this.#command);
    this.#writer.varint(number);
    if (known < 0 && user !== undefined) {
      this.#numbers.set(user, number);
      this.hasExhausted ||= exhaustedOfSender(user) !== 0;
      userNameCodec.write(this.#writer, user);
    }
    this.#user = user;
    this.#number = number;
    this.#command = command;
  }
}

/** Returns the sender of each command, or null for a command without one. If the marks cannot be read, all are null. */
export function readUsers(marks: Uint8Array, commandCount: number): readonly (string | null)[] {
  const reader = new ByteReader(marks);
  const users = new Array<string | null>(commandCount).fill(null);
  const names: (string | null)[] = [null];
  let [from, user]: [number, string | null] = [0, null];
  try {
    while (reader.remaining > 0) {
      const command = from + reader.varint();
      const number = reader.varint();
      if (number === names.length) names.push(readUserName(reader, senderPattern));
      const next = names[number];
      if (next === undefined || command >= commandCount) throw new DecodeError(`user ${number} at command ${command}`);
      users.fill(user, from, command);
      from = command;
      user = next;
    }
    return users.fill(user, from);
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    return users.fill(null);
  }
}
