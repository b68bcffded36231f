/**
 * Who may connect. The admin's token is in a file or variable of each node, so that there is a first user; the settings of the cluster have its hash. All others are a document of
 * the replicated state, so a change reaches every node with the log.
 *
 * Tokens have 256 random bits, so their SHA-256 without salt is safe to store: no dictionary has them.
 */
import { createHash, randomBytes, timingSafeEqual } from "node:crypto";
import { type Clock, QuipuError } from "@quipu/core";
import { type RequestHandler, machinesOf, presentMsOf } from "@quipu/shard";
import { type CounterMachine, type StateResource, stateResources } from "@quipu/state";
import { z } from "zod";
import { SystemEntry } from "../common/system-entry.ts";
import { type UserLimits, userLimitsSchema } from "../common/user-limits.ts";
import { adminName, allRights, everyone, type Limited, type Rights, User } from "./rights.ts";
import { UserConnections } from "./user-connections.ts";

export interface ListedUser extends Rights, Limited {
  readonly name: string;
  /** How many tokens are valid. */
  readonly tokens: number;
}

/** The log line about a wrong token. It never has the name that the client sent, which may be a token in the wrong place. */
export const failedLoginWarning = "refused a login: the user or the token is wrong";

/** What Redis clients send if they only have a password. */
const unnamed = "default";

/** A user may have two while one replaces the other. */
const tokensMax = 2;
const usersMax = 1_000;
export const prefixesMax = 100;
const tokenBytes = 32;

export const userNamePattern: RegExp = /^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$/;

const storedUser = z.object({
  name: z.string(),
  read: z.array(z.string()),
  write: z.array(z.string()),
  isAdmin: z.boolean(),
  /** SHA-256 in hexadecimal digits, the newest last. */
  tokenHashes: z.array(z.string()),
  limits: userLimitsSchema,
  exhausted: z.array(z.enum(stateResources)).readonly(),
  /** When this grows, all nodes close the connections of the user. */
  disconnects: z.number(),
  sessionsEndedAtMs: z.number(),
});
type StoredUser = z.infer<typeof storedUser>;

/** What decides whether a user can log in, and what it may do. */
export interface UserAccess extends Rights {
  readonly name: string;
  readonly tokenHashes: readonly string[];
  readonly limits: UserLimits;
  readonly sessionsEndedAtMs: number;
}

const entry = new SystemEntry<readonly StoredUser[]>("users", z.array(storedUser));

/** The users in a state of the first shard. */
export function usersIn(machine: CounterMachine): readonly UserAccess[] {
  return entry.knownTo(machine) ?? [];
}

/** How often the replica's document is looked at. With the replication, changes take effect well within a second. */
const lookMs = 200;
/** The log times of two nodes differ by less. */
const timesDifferMs = 1_000;

export class Users {
  readonly #ownHashes: readonly string[];
  #adminHashes: readonly string[];
  readonly #listeners = new Set<() => void>();
  /** Undefined: not known yet, because the state is not loaded. */
  #stored: readonly StoredUser[] | undefined;
  #storedText = "";
  /** By the hashes of their tokens. Each HTTP request asks for one, and after a change each connection. */
  #byHash: ReadonlyMap<string, StoredUser> = new Map();
  #handler: RequestHandler | undefined;
  /** Attempts with a wrong name or token, since the start. */
  loginsRefused = 0;
  /** Grows whenever a user changes. */
  changes = 0;
  readonly connections: UserConnections = new UserConnections();

  /** `adminSecrets`: the tokens of the user admin. None: everyone may connect, and do everything. */
  constructor(adminSecrets: readonly string[]) {
    this.#adminHashes = this.#ownHashes = adminSecrets.map(hashOf);
  }

  /** The tokens of admin that the cluster has stored replace those of this node, also for open connections. Undefined: it has none. */
  useAdminHashes(hashes: readonly string[] | undefined): void {
    this.#adminHashes = hashes ?? this.#ownHashes;
    for (const listener of this.#listeners) listener();
  }

  /** Clients have to send a token. */
  get areRequired(): boolean {
    return this.#adminHashes.length > 0;
  }

  /** Reads the users from the state behind `handler`, which is loaded, again and again. Returns what ends it. */
  follow(handler: RequestHandler, clock: Pick<Clock, "setTimer">): () => void {
    this.#handler = handler;
    const look = (): void => {
      cancel = clock.setTimer(lookMs, look);
      this.#look();
    };
    let cancel = (): void => undefined;
    look();
    return () => cancel();
  }

  #look(): void {
    const [first] = this.#handler === undefined ? [] : machinesOf(this.#handler);
    const stored = first === undefined ? undefined : (entry.knownTo(first) ?? []);
    const text = JSON.stringify(stored);
    if (stored === undefined || text === this.#storedText) return;
    const present = new Map(stored.map((user) => [user.name, user]));
    for (const { name, disconnects, isAdmin } of this.#stored ?? []) {
      const now = present.get(name);
      // What only admins may ask for, such as a backup, can take long, and is checked only when it begins.
      const isDemoted = isAdmin && now?.isAdmin !== true;
      if (isDemoted || (now?.disconnects ?? 0) > disconnects) this.connections.closeAllOf(name);
    }
    this.changes += 1;
    this.#stored = stored;
    this.#storedText = text;
    this.#byHash = new Map(stored.flatMap((user) => user.tokenHashes.map((hash) => [hash, user])));
    for (const listener of this.#listeners) listener();
  }

  /** Calls `listener` after each change: users of open connections have to be {@link renewed}. Returns what ends it. */
  onChange(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  /**
   * Undefined: there is no such user with this token. The time taken tells nothing about the valid tokens. `name` may be missing, or
   * `default`: then the token alone tells the user.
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

  /** The user as it is now. Undefined: it was removed, or its token was replaced. */
  renewed(user: User): User | undefined {
    if (!this.areRequired) return everyone;
    return user.tokenHash === undefined ? undefined : this.#withHash(user.name, user.tokenHash);
  }

  /** False: users other than the admin are not known yet. */
  get areKnown(): boolean {
    return this.#stored !== undefined;
  }

  list(): readonly ListedUser[] {
    return (this.#stored ?? []).map(({ tokenHashes, disconnects: _, sessionsEndedAtMs: __, ...user }) => ({
      ...user,
      tokens: tokenHashes.length,
    }));
  }

  /** Throws NOT_FOUND. */
  get(name: string): ListedUser {
    const user = this.list().find((each) => each.name === name);
    if (user === undefined) throw noUser(name);
    return user;
  }

  /** Adds a user, or changes the rights of one. Resolves to the token of a new one. */
  async put(name: string, rights: Rights): Promise<string | undefined> {
    if (name === adminName || name === unnamed) {
      throw new QuipuError("INVALID_ARGUMENT", `the name ${name} is reserved; choose another one`);
    }
    if (!userNamePattern.test(name)) {
      const text = `${JSON.stringify(name)} cannot be the name of a user: use letters, digits, and ._- inside`;
      throw new QuipuError("INVALID_ARGUMENT", text);
    }
    const token = newToken();
    let isNew = false;
    await this.#change((users) => {
      const present = users.find((user) => user.name === name);
      isNew = present === undefined;
      if (isNew && users.length >= usersMax)
        throw new QuipuError("OVERLOADED", `there are ${usersMax} users, the maximum`);
      const kept = present ?? {
        name,
        tokenHashes: [hashOf(token)],
        limits: {},
        exhausted: [],
        disconnects: 0,
        // A removed user may have had this name.
        sessionsEndedAtMs: this.#afterAllSessionsMs(),
      };
      const next = { ...kept, read: [...rights.read], write: [...rights.write], isAdmin: rights.isAdmin };
      return [...users.filter((user) => user.name !== name), next].toSorted(byName);
    });
    return isNew ? token : undefined;
  }

  /** A further token for a user. The one before stays valid until the next call, so that clients can be changed one by one. */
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

  /** Notes which of `resources` these users have exhausted. Those that were removed meanwhile are left out. */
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

  /** All nodes close the connections of the user within a second. That ends its readers of events, and its waits for locks. */
  async disconnect(name: string): Promise<void> {
    await this.#changeOne(name, ({ disconnects }) => ({ disconnects: disconnects + 1 }));
  }

  /** Within a second, all nodes refuse the sessions of the user that were issued until now. */
  async endSessions(name: string): Promise<void> {
    await this.#changeOne(name, ({ sessionsEndedAtMs }) => ({
      sessionsEndedAtMs: Math.max(sessionsEndedAtMs + 1, this.#afterAllSessionsMs()),
    }));
  }

  /** A log time that no node has reached. */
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

  /** `name`: of a user that has to exist. */
  async #change(change: (users: readonly StoredUser[]) => readonly StoredUser[], name?: string): Promise<void> {
    if (!this.areRequired) {
      const hint = "start the nodes with --admin-secret-file (or QUIPU_ADMIN_SECRET)";
      throw new QuipuError(
        "INVALID_CONFIGURATION",
        `this server lets everyone in, so users would have no effect: ${hint}`,
      );
    }
    if (this.#handler === undefined)
      throw new QuipuError(
        "OVERLOADED",
        "this node does not serve yet, so it cannot change users; quipu status says what it is waiting for",
      );
    await entry.change(
      this.#handler,
      (users) => {
        if (name !== undefined && !users.some((user) => user.name === name)) throw noUser(name);
        return change(users);
      },
      [],
    );
    // Whoever asked this node finds the change in effect here.
    this.#look();
  }

  /** The time of a search by hash tells nothing about a token, because nobody can choose a token for a hash. */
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
      "the user admin comes from --admin-secret-file, and has no limits; add a user for each application",
    );
  }
  return new QuipuError("NOT_FOUND", `there is no user ${JSON.stringify(name)}`);
}

const byName = (left: StoredUser, right: StoredUser): number => (left.name < right.name ? -1 : 1);

function newToken(): string {
  return randomBytes(tokenBytes).toString("hex");
}

/** SHA-256 in hexadecimal digits. */
export function hashOf(token: string): string {
  return createHash("sha256").update(token).digest("hex");
}

/** Compares with all of them, so that the time taken tells nothing. Hashes have the same length. */
function hasHash(hashes: readonly string[], hash: string): boolean {
  const bytes = Buffer.from(hash);
  return hashes.reduce((isAny, each) => timingSafeEqual(bytes, Buffer.from(each)) || isAny, false);
}
