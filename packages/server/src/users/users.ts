/**
 * The users that may connect. The admin's token is in a file or variable on each node, so that there is a first user;
 * the cluster's settings have its hash. All other users are in one entry of the replicated state, so a change reaches
 * every node through the log.
 *
 * Tokens have 256 random bits, so their unsalted SHA-256 is safe to store: no dictionary contains them.
 */
import { hash as digest, randomBytes, timingSafeEqual } from "node:crypto";
import { SystemEntry } from "@quipu/cluster";
import { type Clock, invalidConfiguration, Listeners, namePattern, QuipuError } from "@quipu/core";
import {
  Controller,
  type ControllerMonitor,
  machinesOf,
  presentMsOf,
  type RequestHandler,
  longRestMs,
} from "@quipu/shard";
import { type CounterMachine, type Operation, type StateResource, stateResources } from "@quipu/state";
import { z } from "zod";
import { type UserLimits, userLimitsSchema } from "../common/user-limits.ts";
import { adminName, allRights, everyone, type Limited, type Rights, User } from "./rights.ts";
import { UserConnections } from "./user-connections.ts";

export interface ListedUser extends Rights, Limited {
  readonly name: string;
  readonly rules: readonly string[];
  /** The number of valid tokens. */
  readonly tokens: number;
}

/**
 * The log message for a failed login. It never includes the name that the client sent, which may be a token in the
 * wrong field.
 */
export const failedLoginWarning = "rejected a login: wrong user or token";

/** The user name that Redis clients send if they only have a password. */
const unnamed = "default";

/** The maximum number of tokens of a user: two, while one replaces the other. */
const tokensMax = 2;
const usersMax = 1_000;
export const prefixesMax = 100;
const tokenBytes = 32;

const storedUser = z.object({
  name: z.string(),
  read: z.array(z.string()),
  write: z.array(z.string()),
  rules: z.array(z.string()).default([]),
  isAdmin: z.boolean(),
  /** The SHA-256 of each token in hexadecimal, with the newest last. */
  tokenHashes: z.array(z.string()),
  limits: userLimitsSchema,
  exhausted: z.array(z.enum(stateResources)).readonly(),
  /** When this grows, all nodes close the connections of the user. */
  disconnects: z.number(),
  sessionsEndedAtMs: z.number(),
});
type StoredUser = z.infer<typeof storedUser>;

/** A user in a complete export. */
export const exportedUser: z.ZodType<StoredUser> = storedUser.refine(
  ({ name }) => namePattern.test(name) && name !== adminName && name !== unnamed,
  "not the name of a user",
);

/** The data that decides whether a user can log in, and what it may do. */
export interface UserAccess extends Rights {
  readonly name: string;
  readonly tokenHashes: readonly string[];
  readonly limits: UserLimits;
  readonly sessionsEndedAtMs: number;
}

const entry = new SystemEntry<readonly StoredUser[]>("users", z.array(storedUser));

/** Returns the users in a state of the first shard. */
export function usersIn(machine: CounterMachine): readonly UserAccess[] {
  return entry.knownTo(machine) ?? [];
}

/** Returns the change to a state of the first shard that disables all users, until each gets a new token. */
export function revokingAllTokens(machine: CounterMachine): Operation {
  return entry.replacement((entry.knownTo(machine) ?? []).map((user) => ({ ...user, tokenHashes: [] })));
}

/** The interval between checks for changed users. Including replication, a change takes effect well within a second. */
const checkIntervalMs = 200;
/** An upper bound on the difference between the log times of two nodes. */
const timesDifferMs = 1_000;

export class Users {
  #adminHashes: readonly string[];
  readonly #listeners = new Listeners();
  /** The stored users. Undefined until the state is loaded. */
  #stored: readonly StoredUser[] | undefined;
  #storedText = "";
  /** The users by token hash. Every HTTP request needs a lookup, and so does every connection after a change. */
  #byHash: ReadonlyMap<string, StoredUser> = new Map();
  #handler: RequestHandler | undefined;
  /** The number of logins with a wrong name or token since the start. */
  loginsRefused = 0;
  /** A number that grows whenever a user changes. */
  changes = 0;
  readonly connections: UserConnections = new UserConnections();

  /** `adminSecrets` are the tokens of the user admin. If there are none, everyone may connect and do everything. */
  constructor(adminSecrets: readonly string[]) {
    this.#adminHashes = adminSecrets.map(hashOf);
  }

  /** Replaces the hashes of the admin's tokens, even for open connections. */
  useAdminHashes(hashes: readonly string[]): void {
    this.#adminHashes = hashes;
    this.changes += 1;
    this.#listeners.notify();
  }

  /** True if clients have to send a token. */
  get areRequired(): boolean {
    return this.#adminHashes.length > 0;
  }

  /**
   * Periodically reads the users from the state behind `handler`, which must be loaded. Returns a function that stops
   * this.
   */
  follow(handler: RequestHandler, clock: Pick<Clock, "setTimer">, monitor?: ControllerMonitor): () => void {
    this.#handler = handler;
    this.#reload();
    const options = { name: "users", restMs: longRestMs, intervalMs: checkIntervalMs, reconcile: () => this.#reload() };
    const loop = new Controller({ clock, monitor }, options);
    return () => void loop.close();
  }

  #reload(): void {
    const [first] = this.#handler === undefined ? [] : machinesOf(this.#handler);
    const stored = first === undefined ? undefined : (entry.knownTo(first) ?? []);
    if (stored === this.#stored) return;
    const text = JSON.stringify(stored);
    if (stored === undefined || text === this.#storedText) return;
    const present = new Map(stored.map((user) => [user.name, user]));
    for (const { name, disconnects, isAdmin } of this.#stored ?? []) {
      const now = present.get(name);
      // Disconnect a former admin: an admin's request, such as a backup, can take long, and is checked only when it
      // begins.
      const isDemoted = isAdmin && now?.isAdmin !== true;
      if (isDemoted || (now?.disconnects ?? 0) > disconnects) this.connections.closeAllOf(name);
    }
    this.changes += 1;
    this.#stored = stored;
    this.#storedText = text;
    this.#byHash = new Map(stored.flatMap((user) => user.tokenHashes.map((hash) => [hash, user])));
    this.#listeners.notify();
  }

  /**
   * Calls `listener` after each change, so that open connections can refresh their user with {@link renewed}. Returns a
   * function that removes the listener.
   */
  onChange(listener: () => void): () => void {
    return this.#listeners.add(listener);
  }

  /**
   * Returns the user with this name and token, or undefined. If `name` is missing or `default`, the token alone
   * identifies the user. The time taken reveals nothing about valid tokens.
   */
  find(name: string | undefined, token: string): User | undefined {
    if (!this.areRequired) return name === undefined || name === unnamed ? everyone : undefined;
    const user = this.#withHash(name === unnamed ? undefined : name, hashOf(token));
    if (user === undefined && this.areKnown) this.loginsRefused += 1;
    return user;
  }

  /** True if the token belongs to the admin, who can log in before the other users are known. */
  isAdminToken(token: string): boolean {
    return hasHash(this.#adminHashes, hashOf(token));
  }

  /** Returns the current version of a user. Undefined if it was removed, or its token was replaced. */
  renewed(user: User): User | undefined {
    if (!this.areRequired) return everyone;
    return user.tokenHash === undefined ? undefined : this.#withHash(user.name, user.tokenHash);
  }

  /** False until the users other than the admin have been loaded. */
  get areKnown(): boolean {
    return this.#stored !== undefined;
  }

  list(): readonly ListedUser[] {
    return (this.#stored ?? []).map(({ tokenHashes, disconnects: _, sessionsEndedAtMs: __, ...user }) => ({
      ...user,
      tokens: tokenHashes.length,
    }));
  }

  /** Returns a user by name. Throws NOT_FOUND if there is none. */
  get(name: string): ListedUser {
    const user = this.list().find((each) => each.name === name);
    if (user === undefined) throw noUser(name);
    return user;
  }

  /** Adds a user, or changes the rights of an existing one. Resolves to the token if the user is new. */
  async put(name: string, rights: Rights): Promise<string | undefined> {
    if (name === adminName || name === unnamed) {
      throw new QuipuError("INVALID_ARGUMENT", `the name ${name} is reserved; choose another one`);
    }
    if (!namePattern.test(name)) {
      const text = `${JSON.stringify(name)} is not a valid user name: use letters and digits, with ._- allowed in between`;
      throw new QuipuError("INVALID_ARGUMENT", text);
    }
    const token = newToken();
    let isNew = false;
    await this.#change((users) => {
      const present = users.find((user) => user.name === name);
      isNew = present === undefined;
      if (isNew && users.length >= usersMax)
        throw new QuipuError("OVERLOADED", `the limit of ${usersMax} users has been reached`);
      const kept = present ?? {
        name,
        tokenHashes: [hashOf(token)],
        limits: {},
        exhausted: [],
        disconnects: 0,
        // A removed user may have had this name, and its sessions must not carry over.
        sessionsEndedAtMs: this.#afterAllSessionsMs(),
      };
      const next = {
        ...kept,
        read: [...rights.read],
        write: [...rights.write],
        rules: [...(rights.rules ?? [])],
        isAdmin: rights.isAdmin,
      };
      return [...users.filter((user) => user.name !== name), next].toSorted(byName);
    });
    return isNew ? token : undefined;
  }

  /**
   * Creates a new token for a user. The previous one stays valid until the next call, so that clients can be updated
   * one by one.
   */
  async renew(name: string): Promise<string> {
    const token = newToken();
    await this.#changeOne(name, ({ tokenHashes }) => ({
      tokenHashes: [...tokenHashes, hashOf(token)].slice(-tokensMax),
    }));
    return token;
  }

  /** Sets some limits of a user. Null removes a limit; those that are missing stay as they are. */
  async setLimits(name: string, changes: { readonly [Resource in keyof UserLimits]: number | null }): Promise<void> {
    await this.#changeOne(name, ({ limits }) => ({
      limits: Object.fromEntries(Object.entries({ ...limits, ...changes }).filter(([, limit]) => limit !== null)),
    }));
  }

  /** Records which of `resources` these users have exhausted. Users that were removed meanwhile are skipped. */
  async setExhausted(
    resources: readonly StateResource[],
    changes: readonly Pick<ListedUser, "name" | "exhausted">[],
  ): Promise<void> {
    const byUser = new Map(changes.map(({ name, exhausted }) => [name, exhausted]));
    const exhaustedOf = ({ name, exhausted }: StoredUser): readonly StateResource[] => {
      const found = byUser.get(name) ?? exhausted;
      return stateResources.filter((each) => (resources.includes(each) ? found : exhausted).includes(each));
    };
    await this.#change((users) => users.map((user) => ({ ...user, exhausted: exhaustedOf(user) })));
  }

  /**
   * Makes all nodes close the user's connections within a second. That also ends its event readers and its waits for
   * locks.
   */
  async disconnect(name: string): Promise<void> {
    await this.#changeOne(name, ({ disconnects }) => ({ disconnects: disconnects + 1 }));
  }

  /** Makes all nodes refuse, within a second, the user's sessions that were issued until now. */
  async endSessions(name: string): Promise<void> {
    await this.#changeOne(name, ({ sessionsEndedAtMs }) => ({
      sessionsEndedAtMs: Math.max(sessionsEndedAtMs + 1, this.#afterAllSessionsMs()),
    }));
  }

  /** Returns a log time that no node has reached yet. */
  #afterAllSessionsMs(): number {
    return (this.#handler === undefined ? 0 : presentMsOf(this.#handler)) + timesDifferMs;
  }

  async #changeOne(name: string, change: (user: StoredUser) => Partial<StoredUser>): Promise<void> {
    await this.#change(
      (users) => users.map((user) => (user.name === name ? { ...user, ...change(user) } : user)),
      name,
    );
  }

  async remove(name: string): Promise<void> {
    await this.#change((users) => users.filter((user) => user.name !== name), name);
  }

  /** Adds the users of an export, except those whose names are taken. Resolves to their number. */
  async import(json: unknown): Promise<number> {
    const request = z.object({ keepsTokens: z.boolean(), users: z.array(exportedUser) }).safeParse(json).data;
    if (request === undefined) throw new QuipuError("INVALID_ARGUMENT", "these are not the users of an export");
    // Otherwise anyone could leave a token that works as soon as a login is required.
    if (request.keepsTokens) this.#requireLogin();
    const given = request.users.map((user) => (request.keepsTokens ? user : { ...user, tokenHashes: [] }));
    let count = 0;
    await this.#store((users) => {
      const all = new Map(
        [...given.map((user) => ({ ...user, exhausted: [] })), ...users].map((user) => [user.name, user]),
      );
      if (all.size > usersMax) throw new QuipuError("INVALID_ARGUMENT", `there would be more than ${usersMax} users`);
      count = all.size - users.length;
      return [...all.values()].toSorted(byName);
    });
    return count;
  }

  #requireLogin(): void {
    if (this.areRequired) return;
    const hint = "start the nodes with --admin-secret-file (or QUIPU_ADMIN_SECRET)";
    throw invalidConfiguration(`this server does not require a login, so users would have no effect: ${hint}`);
  }

  /** Changes the stored users. If `name` is given, that user must exist. */
  async #change(change: (users: readonly StoredUser[]) => readonly StoredUser[], name?: string): Promise<void> {
    this.#requireLogin();
    await this.#store((users) => {
      if (name !== undefined && !users.some((user) => user.name === name)) throw noUser(name);
      return change(users);
    });
  }

  async #store(change: (users: readonly StoredUser[]) => readonly StoredUser[]): Promise<void> {
    if (this.#handler === undefined)
      throw new QuipuError(
        "OVERLOADED",
        "this node is not ready, so it cannot change users; quipu status shows what it is waiting for",
      );
    await entry.change(this.#handler, change, []);
    // Apply the change here at once, so that the client that requested it sees its effect.
    this.#reload();
  }

  /**
   * Looks up a user by token hash. The time taken reveals nothing about a token, because nobody can choose a token for
   * a given hash.
   */
  #withHash(name: string | undefined, hash: string): User | undefined {
    const stored = this.#byHash.get(hash);
    if (stored !== undefined && (name === undefined || name === stored.name))
      return new User(stored.name, stored, hash);
    const isAdmin = hasHash(this.#adminHashes, hash) && (name === undefined || name === adminName);
    return isAdmin ? new User(adminName, allRights, hash) : undefined;
  }
}

function noUser(name: string): QuipuError {
  if (name === adminName) {
    return new QuipuError(
      "INVALID_ARGUMENT",
      "the admin user comes from --admin-secret-file and has no limits; add a user for each application",
    );
  }
  return new QuipuError("NOT_FOUND", `there is no user ${JSON.stringify(name)}`);
}

const byName = (left: StoredUser, right: StoredUser): number => (left.name < right.name ? -1 : 1);

function newToken(): string {
  return randomBytes(tokenBytes).toString("hex");
}

/** Returns the SHA-256 of a token in hexadecimal. */
export function hashOf(token: string): string {
  return digest("sha256", token);
}

/** True if `hashes` contains `hash`. It compares with all of them in constant time; all hashes have the same length. */
function hasHash(hashes: readonly string[], hash: string): boolean {
  const bytes = Buffer.from(hash);
  return hashes.reduce((isAny, each) => timingSafeEqual(bytes, Buffer.from(each)) || isAny, false);
}
