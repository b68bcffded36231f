/** What a user may do: read and write the keys with certain prefixes, and administer. */
import { encodeUtf8 } from "@quipu/protocol";
import { resourceBits, senderOf, type StateResource } from "@quipu/state";
import type { UserLimits } from "../common/user-limits.ts";

export const adminName = "admin";

export interface Rights {
  /** Key prefixes. The empty one stands for all keys. */
  readonly read: readonly string[];
  /** Of keys that the user may change, and read. */
  readonly write: readonly string[];
  /** Everything: all keys, the settings of the server, the nodes of the cluster, other users. */
  readonly isAdmin: boolean;
}

export interface Limited {
  /** Those that an admin has set. */
  readonly limits: UserLimits;
  /** Resources of the state of which the user may take no more at present. */
  readonly exhausted: readonly StateResource[];
}

/** A user as connections know it. */
export class User {
  readonly name: string;
  readonly rights: Rights;
  /** SHA-256 of the token that the client has sent, in hexadecimal digits. Undefined: the server requires none. */
  readonly tokenHash: string | undefined;
  readonly limits: UserLimits;
  /** How the log names the user beside its changes, with what it has exhausted. Undefined: the server has no users. */
  readonly sender: string | undefined;
  /**
   * Whose idempotency keys and sessions it uses. Undefined for the user admin and on a server without users, so that these survive when
   * the login is switched on.
   */
  readonly owner: string | undefined;
  /** Sessions that were issued up to this log time are refused. 0: no admin has ended any. */
  readonly sessionsEndedAtMs: number;
  readonly #read: readonly Uint8Array[];
  readonly #write: readonly Uint8Array[];

  constructor(
    name: string,
    rights: Rights & Partial<Limited & Pick<User, "sessionsEndedAtMs">>,
    tokenHash: string | undefined,
  ) {
    this.name = name;
    this.rights = rights;
    this.tokenHash = tokenHash;
    this.sessionsEndedAtMs = rights.sessionsEndedAtMs ?? 0;
    this.limits = rights.limits ?? {};
    const exhausted = (rights.exhausted ?? []).reduce((bits, resource) => bits | resourceBits[resource], 0);
    this.sender = tokenHash === undefined ? undefined : senderOf(name, exhausted);
    this.owner = tokenHash === undefined || name === adminName ? undefined : name;
    this.#write = rights.write.map(encodeUtf8);
    this.#read = [...rights.read.map(encodeUtf8), ...this.#write];
  }

  get isAdmin(): boolean {
    return this.rights.isAdmin;
  }

  /** Prefixes of the keys that the user may read. */
  get readable(): readonly string[] {
    return [...this.rights.read, ...this.rights.write];
  }

  /** True if no key is forbidden. */
  get reachesAllKeys(): boolean {
    return this.isAdmin || this.rights.write.includes("");
  }

  /** False: the user may change no key at all. */
  get isWriter(): boolean {
    return this.isAdmin || this.#write.length > 0;
  }

  /** Prefixes of the keys that the user may change, if that is not all. */
  get writable(): readonly Uint8Array[] {
    return this.#write;
  }

  /** Keys with this prefix: a whole key, or the beginning of a pattern. */
  mayRead(bytes: Uint8Array, start = 0, end: number = bytes.length): boolean {
    return this.isAdmin || beginsWithOne(this.#read, bytes, start, end);
  }

  mayWrite(bytes: Uint8Array, start = 0, end: number = bytes.length): boolean {
    return this.isAdmin || beginsWithOne(this.#write, bytes, start, end);
  }
}

function beginsWithOne(prefixes: readonly Uint8Array[], bytes: Uint8Array, start: number, end: number): boolean {
  // No closure: every command of a user comes here.
  for (const prefix of prefixes) if (beginsWith(bytes, start, end, prefix)) return true;
  return false;
}

function beginsWith(bytes: Uint8Array, start: number, end: number, prefix: Uint8Array): boolean {
  if (end - start < prefix.length) return false;
  for (let at = 0; at < prefix.length; at++) if (bytes[start + at] !== prefix[at]) return false;
  return true;
}

export function haveSameRights({ rights: left }: User, { rights: right }: User): boolean {
  const text = ({ isAdmin, read, write }: Rights): string => JSON.stringify([isAdmin, read, write]);
  return text(left) === text(right);
}

export function haveSameLimits(left: User, right: User): boolean {
  const text = ({ sender, limits, sessionsEndedAtMs }: User): string =>
    JSON.stringify([sender, limits, sessionsEndedAtMs]);
  return text(left) === text(right);
}

export const allRights: Rights = { read: [""], write: [""], isAdmin: true };

/** Everyone, if the server requires no token. */
export const everyone: User = new User("default", allRights, undefined);
