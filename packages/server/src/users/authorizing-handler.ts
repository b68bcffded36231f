/**
 * A request handler that executes only what its user may do. Requests of every protocol pass through it: single
 * commands, commands in transactions and batches or with idempotency keys, and searches for keys.
 */
import { QuipuError } from "@quipu/core";
import {
  type AddRequest,
  type Caller,
  DelegatingHandler,
  type HandlerRequest,
  type RequestHandler,
} from "@quipu/shard";
import {
  clientKeyOf,
  type Command,
  eachKey,
  firstFieldDatabase,
  idOfPart,
  isEmptyRule,
  isOnCustomer,
  isRead,
  isSlotChange,
  isStep,
  literalStart,
  type OnceCommand,
  type Operation,
  operationsOf,
  ownedId,
  prefixOfCustomer,
} from "@quipu/state";
import type { User } from "./rights.ts";

/** Passes on the requests of one user. */
abstract class UserHandler extends DelegatingHandler {
  protected readonly user: User;

  constructor(handler: RequestHandler, user: User) {
    super(handler);
    this.user = user;
  }
}

/** The handler of a user who may write all keys. That does not include their rules. */
class RuleGuardHandler extends UserHandler {
  override submit(caller: Caller, tag: number, request: HandlerRequest): void {
    if (request.type === "write") {
      for (const operation of operationsOf(request.command)) {
        const error = refusalOfOperation(this.user, operation);
        if (error !== undefined) return refuse(caller, tag, error);
      }
    }
    super.submit(caller, tag, request);
  }
}

function refuse(caller: Caller, tag: number, error: QuipuError): void {
  if (caller.refuse === undefined) caller.fail(tag, error);
  else caller.refuse(tag, error);
  caller.flush();
}

/** True if the operation needs the right to set the rule of its key, instead of the right to write. */
export function changesRule(operation: Operation): boolean {
  if (operation.type === "admit" || operation.type === "report") return false;
  if (isOnCustomer(operation)) return !isRead(operation);
  return operation.type === "deleteKeyRule" || (operation.type === "setKeyRule" && !isEmptyRule(operation.change));
}

/** Returns the request with `change` applied to each operation, wherever it is nested in the command. */
function withOperations(request: WriteRequest, change: (operation: Operation) => Operation): WriteRequest {
  const changed = (command: Command): Command => {
    if (command.type === "once") {
      return { ...command, command: changed(command.command) as OnceCommand["command"] };
    }
    if ("operations" in command) return { ...command, operations: command.operations.map(change) };
    return isStep(command) || isSlotChange(command) ? command : change(command);
  };
  return { ...request, command: changed(request.command) };
}

type WriteRequest = Extract<HandlerRequest, { readonly type: "write" }>;

// A request handler that scopes idempotency keys, sessions and loaded scripts to its user, so that no other user can
// reach them (docs/design/security.md#user-isolation).

/** Wraps a handler for a user. For the user admin, and on a server without users, it returns the handler itself. */
function ownerHandler(handler: RequestHandler, user: User): RequestHandler {
  return user.owner === undefined ? handler : new OwnerHandler(handler, user);
}

/** True if the operation leaves an id, which counts toward the limits of its user. */
function leavesId(
  operation: Operation,
): operation is Extract<Operation, { type: "hold" | "grant" | "revoke" | "newPeriod" | "admit" | "report" }> {
  const { type } = operation;
  if (type === "admit" || type === "report") return true;
  return type === "hold" || type === "grant" || type === "revoke" || type === "newPeriod";
}

function needsOwner(operation: Operation): boolean {
  return operation.type === "loadScript" || leavesId(operation);
}

/** Names the user in an operation that may store something toward its limits. */
function withOwner(operation: Operation, owner: string): Operation {
  if (operation.type === "loadScript") return { ...operation, owner };
  return leavesId(operation) ? { ...operation, user: owner } : operation;
}

class OwnerHandler extends UserHandler {
  override submit(caller: Caller, tag: number, request: HandlerRequest): void {
    super.submit(caller, tag, this.#owned(request));
  }

  #owned(request: HandlerRequest): HandlerRequest {
    const owner = this.user.name;
    if (request.type === "onceAdd") {
      const { id, retentionMs, bornAtMs, add } = request;
      const bytes = ownedId(owner, id.bytes.subarray(id.start, id.end));
      return { type: "onceAdd", id: { bytes, start: 0, end: bytes.length }, retentionMs, bornAtMs, add };
    }
    if (request.type !== "write") return request;
    const { command } = operationsOf(request.command).some(needsOwner)
      ? withOperations(request, (each) => withOwner(each, owner))
      : request;
    if (command.type === "once") return { type: "write", command: { ...command, id: ownedId(owner, command.id) } };
    if (command.type !== "session") return { type: "write", command };
    return { type: "write", command: { ...command, session: ownedId(owner, command.session) } };
  }
}

// A request handler that sets the user's name on each caller, so that it is recorded in the log
// (docs/design/backup.md#history). It is for callers that make only one request, as over HTTP.

/** Wraps a handler for a user. If the server has no users, it returns the handler itself. */
export function namingHandler(handler: RequestHandler, user: User): RequestHandler {
  return user.sender === undefined ? handler : new NamingHandler(handler, user);
}

class NamingHandler extends UserHandler {
  override submit(caller: Caller, tag: number, request: HandlerRequest): void {
    caller.user = this.user.sender;
    super.submit(caller, tag, request);
  }
}

const none = new Uint8Array(0);

/** Wraps a handler with the checks for a user. Nothing is checked for admins, because nothing is forbidden to them. */
export function authorizingHandler(handler: RequestHandler, user: User): RequestHandler {
  const owned = ownerHandler(handler, user);
  if (user.isAdmin) return owned;
  return user.reachesAllKeys ? new RuleGuardHandler(owned, user) : new AuthorizingHandler(owned, user);
}

/** Returns the error if the user may not run the operation, and undefined otherwise. */
export function refusalOfOperation(user: User, operation: Operation): QuipuError | undefined {
  if ((user.reachesAllKeys && !changesRule(operation)) || mayRun(user, operation)) return undefined;
  return new QuipuError("NOT_PERMITTED", refusalText(user, forbiddenKeyOf(user, operation)));
}

class AuthorizingHandler extends UserHandler {
  override submit(caller: Caller, tag: number, request: HandlerRequest): void {
    if (this.#isAllowed(request)) return super.submit(caller, tag, this.#toHandler(request));
    refuse(caller, tag, new QuipuError("NOT_PERMITTED", this.#refusalOf(request)));
  }

  /**
   * Always undefined, because direct reads on the state machine would not be checked. `machines` stays available for
   * statistics and the time, which all users may see.
   */
  override readableNow(): undefined {
    return undefined;
  }

  override get machine(): undefined {
    return undefined;
  }

  /** Gives holds and scripts the user's writable prefixes. */
  #toHandler(request: HandlerRequest): HandlerRequest {
    if (request.type !== "write" || !operationsOf(request.command).some(needsWritable)) return request;
    const { writable } = this.user;
    return withOperations(request, (each) => (needsWritable(each) ? { ...each, writable } : each));
  }

  #isAllowed(request: HandlerRequest): boolean {
    switch (request.type) {
      case "localReply":
        return true;
      case "add":
        return this.#mayAdd(request);
      case "onceAdd":
        return this.#mayAdd(request.add);
      case "write":
        return (
          operationsOf(request.command).every((each) => mayRun(this.user, each)) &&
          this.#forbiddenTest(request.command) === undefined
        );
      default:
        return mayRun(this.user, request.operation);
    }
  }

  #refusalOf(request: HandlerRequest): string {
    const { name, readable, isWriter } = this.user;
    if (!isWriter && request.type === "write" && operationsOf(request.command).some(bringsScript)) {
      return `user ${name} may not load scripts because it may not change any keys`;
    }
    if (!("operation" in request && "pattern" in request.operation)) {
      return refusalText(this.user, this.#forbiddenKey(request));
    }
    const prefixes = readable.length === 0 ? "none" : readable.join(" ");
    return `user ${name} may only list keys that start with one of its prefixes (${prefixes}); search within one of them`;
  }

  /** Returns the first key of a request that the user may not read or change. */
  #forbiddenKey(request: HandlerRequest): ForbiddenKey | undefined {
    if (request.type === "localReply") return undefined;
    if (request.type === "add" || request.type === "onceAdd") {
      const { database, bytes, start, end } = request.type === "add" ? request : request.add;
      return { need: "change", key: clientKeyOf(database, bytes, start, end) };
    }
    const operations = request.type === "write" ? operationsOf(request.command) : [request.operation];
    const keys = operations.flatMap((operation) => forbiddenKeyOf(this.user, operation) ?? []);
    if ("operation" in request && request.operation.type === "holdsList" && request.operation.counter !== null) {
      return { need: "read", key: request.operation.counter };
    }
    const tested = request.type === "write" ? this.#forbiddenTest(request.command) : undefined;
    return keys[0] ?? (tested === undefined ? undefined : { need: "read", key: tested });
  }

  /** True if the user may add to this key. The right to change a hash includes its fields. */
  #mayAdd({ database, bytes, start, end }: Omit<AddRequest, "type">): boolean {
    if (database < firstFieldDatabase) return this.user.mayWrite(bytes, start, end);
    return this.user.mayWrite(clientKeyOf(database, bytes, start, end));
  }

  /**
   * Returns the first key in a transaction's conditions and watches that the user may not read, since they reveal
   * something about their keys.
   */
  #forbiddenTest(command: Command): Uint8Array | undefined {
    if (command.type === "once") return this.#forbiddenTest(command.command);
    if (command.type !== "transaction") return undefined;
    return [...command.conditions, ...command.watches].find(({ key }) => !this.user.mayRead(key))?.key;
  }
}

function mayRun(user: User, operation: Operation): boolean {
  if (bringsScript(operation)) return user.isWriter;
  if (operation.type === "holdInfo") return user.mayRead(idOfPart(operation.key) ?? operation.key);
  if (isOnCustomer(operation)) return forbiddenKeyOf(user, operation) === undefined;
  const need = needOf(operation);
  let isAllowed = true;
  const isOnKeys = eachKey(operation, (database, name) => {
    isAllowed &&= hasRight(user, need, clientKeyOf(database, name));
  });
  if (isOnKeys) return isAllowed;
  if (operation.type === "knownScripts") return true;
  if (need !== "read") return user.mayWrite(none);
  if (operation.type === "listRules") return user.mayRead(operation.prefix);
  // With a counter, the list shows no amounts of other counters.
  if (operation.type === "holdsList") return user.mayRead(operation.counter ?? none);
  return user.mayRead("pattern" in operation ? literalStart(operation.pattern) : none);
}

interface ForbiddenKey {
  readonly need: "read" | "change" | "publish on" | "change the rule of";
  readonly key: Uint8Array;
  /** True if `key` is the name of a customer. */
  readonly isCustomer?: true;
}

function needOf(operation: Operation): ForbiddenKey["need"] {
  if (changesRule(operation)) return "change the rule of";
  if (operation.type === "publish") return "publish on";
  return isRead(operation) ? "read" : "change";
}

function hasRight(user: User, need: ForbiddenKey["need"], key: Uint8Array): boolean {
  if (need === "read") return user.mayRead(key);
  return need === "change the rule of" ? user.maySetRule(key) : user.mayWrite(key);
}

function forbiddenKeyOf(user: User, operation: Operation): ForbiddenKey | undefined {
  const need = needOf(operation);
  if (isOnCustomer(operation) && "key" in operation) {
    // Anything may stand between the prefix and the tag, so the right to one key is not enough.
    const [{ key }, needs] = [operation, operation.type === "erase" ? ([need, "change"] as const) : [need]];
    const missing = needs.find((each) => !hasRight(user, each, prefixOfCustomer(key)));
    return missing && { need: missing, key, isCustomer: true };
  }
  let first: ForbiddenKey | undefined;
  eachKey(operation, (database, name) => {
    const key = clientKeyOf(database, name);
    if (!hasRight(user, need, key)) first ??= { need, key };
  });
  return first;
}

function refusalText({ name }: User, forbidden: ForbiddenKey | undefined): string {
  const right = forbidden?.need === "change the rule of" ? "; an admin can allow this with quipu user add --rules" : "";
  if (forbidden?.isCustomer === true) {
    const [{ need, key }, prefix] = [forbidden, keyText(prefixOfCustomer(forbidden.key))];
    const keys = prefix === "" ? "all keys" : `all keys that start with ${prefix}`;
    const advice = prefix === "" ? `; include a prefix in the customer name, such as use:${keyText(key)}` : right;
    return `user ${name} may not ${need} ${keys}, which the customer ${keyText(key)} needs${advice}`;
  }
  const what = forbidden === undefined ? "access all keys" : `${forbidden.need} ${keyText(forbidden.key)}`;
  return `user ${name} may not ${what}${right}`;
}

/**
 * True for commands on a hold, which do not name the counters that they change, and for scripts, which do not name their
 * channels. The state machine checks those (holds/commands.ts, script-runner.ts).
 */
function needsWritable(operation: Operation): operation is LimitedOperation {
  const { type } = operation;
  return type === "settle" || type === "release" || type === "extend" || type === "runScript";
}

type LimitedOperation = Extract<Operation, { readonly type: "settle" | "release" | "extend" | "runScript" }>;

/**
 * True if the operation stores a script's text without naming keys that could be checked. The shards have limited room
 * for scripts, so only users who may change some key may do this.
 */
function bringsScript(operation: Operation): boolean {
  if (operation.type === "loadScript") return operation.script !== null;
  return operation.type === "runScript" && operation.source !== null && operation.keys.length === 0;
}

const shownBytesMax = 100;

/** Formats a key for an error message: escaped, and shortened if it is long. */
export function keyText(key: Uint8Array): string {
  const text = JSON.stringify(new TextDecoder().decode(key.subarray(0, shownBytesMax))).slice(1, -1);
  return key.length > shownBytesMax ? `${text}…` : text;
}
