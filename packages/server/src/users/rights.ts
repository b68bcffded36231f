/** The rights of a user: to read, write and set the rules of keys with certain prefixes, and to administer the cluster. */
import { encodeUtf8 } from "@quipu/protocol";
import { resourceBits, senderOf, type StateResource } from "@quipu/state";
import type { UserLimits } from "../common/user-limits.ts";

export const adminName = "admin";

export interface Rights {
  /** The prefixes of the keys that the user may read. The empty prefix stands for all keys. */
  readonly read: readonly string[];
  /** The prefixes of the keys that the user may change and read. */
  readonly write: readonly string[];
  /** The prefixes of the keys that the user may give rules of their own, and read. Default: none. */
  readonly rules?: readonly string[];
  /** True if the user may access everything: all keys, the server's settings, the cluster's nodes, and other users. */
  readonly isAdmin: boolean;
}

export interface Limited {
  /** The limits that an admin has set. */
  readonly limits: UserLimits;
  /** The resources of the state of which the user may take no more at present. */
  readonly exhausted: readonly StateResource[];
}

/** An authenticated user, as a connection holds it. */
export class User {
  readonly name: string;
  readonly rights: Rights;
  /** The SHA-256 of the token that the client has sent, in hexadecimal. Undefined if the server requires no token. */
  readonly tokenHash: string | undefined;
  readonly limits: UserLimits;
  /**
   * The text that identifies the user in log records, including its exhausted resources. Undefined if the server has no
   * users.
   */
  readonly sender: string | undefined;
  /**
   * The name to which the user's idempotency keys and sessions are scoped. Undefined for the user admin and on a server
   * without users, so that keys and sessions survive when the login is switched on.
   */
  readonly owner: string | undefined;
  /** Sessions that were issued up to this log time are refused. 0 if none were ended. */
  readonly sessionsEndedAtMs: number;
  readonly #read: readonly Uint8Array[];
  readonly #rules: readonly Uint8Array[];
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
    this.#rules = (rights.rules ?? []).map(encodeUtf8);
    this.#read = this.readable.map(encodeUtf8);
  }

  get isAdmin(): boolean {
    return this.rights.isAdmin;
  }

  /** The prefixes of the keys that the user may read. */
  get readable(): readonly string[] {
    return [...new Set([...this.rights.read, ...this.rights.write, ...(this.rights.rules ?? [])])];
  }

  /** True if the user may read and write every key. */
  get reachesAllKeys(): boolean {
    return this.isAdmin || this.rights.write.includes("");
  }

  /** True if the user may change at least some keys. */
  get isWriter(): boolean {
    return this.isAdmin || this.#write.length > 0;
  }

  /** The prefixes of the keys that the user may change. Only meaningful unless {@link reachesAllKeys}. */
  get writable(): readonly Uint8Array[] {
    return this.#write;
  }

  /**
   * True if the user may read all keys that begin with these bytes, which are a whole key or the start of a pattern.
   */
  mayRead(bytes: Uint8Array, start = 0, end: number = bytes.length): boolean {
    return this.isAdmin || beginsWithOne(this.#read, bytes, start, end);
  }

  maySetRule(key: Uint8Array): boolean {
    return this.isAdmin || beginsWithOne(this.#rules, key, 0, key.length);
  }

  mayWrite(bytes: Uint8Array, start = 0, end: number = bytes.length): boolean {
    return this.isAdmin || beginsWithOne(this.#write, bytes, start, end);
  }
}

function beginsWithOne(prefixes: readonly Uint8Array[], bytes: Uint8Array, start: number, end: number): boolean {
  // Avoid a closure, since every command of a user passes through here.
  for (const prefix of prefixes) if (beginsWith(bytes, start, end, prefix)) return true;
  return false;
}

function beginsWith(bytes: Uint8Array, start: number, end: number, prefix: Uint8Array): boolean {
  if (end - start < prefix.length) return false;
  for (let at = 0; at < prefix.length; at++) if (bytes[start + at] !== prefix[at]) return false;
  return true;
}

export function haveSameRights({ rights: left }: User, { rights: right }: User): boolean {
  const text = ({ isAdmin, read, write, rules }: Rights): string => JSON.stringify([isAdmin, read, write, rules]);
  return text(left) === text(right);
}

export function haveSameLimits(left: User, right: User): boolean {
  const text = ({ sender, limits, sessionsEndedAtMs }: User): string =>
    JSON.stringify([sender, limits, sessionsEndedAtMs]);
  return text(left) === text(right);
}

export const allRights: Rights = { read: [""], write: [""], isAdmin: true };

/** The user of all clients on a server that requires no token. */
export const everyone: User = new User("default", allRights, undefined);
