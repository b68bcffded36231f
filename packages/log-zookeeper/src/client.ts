/**
 * Wraps a ZooKeeper session and reports failures as errors of the port: the servers, the cause, and whether the request
 * may have had an effect. Idempotent requests are repeated until they are answered or time out; others are sent once.
 */
import { type ErrorCode, QuipuError } from "@quipu/core";
import { type Reply, Unanswered } from "./wire/connection.ts";
import {
  type Access,
  anyVersion,
  code,
  codeName,
  create,
  exists,
  getChildren,
  getData,
  isPublic,
  type Node,
  type Operation,
  readAll,
  remove,
  setAccess,
  setData,
  type Stat,
  transaction,
  type TransactionResult,
} from "./wire/protocol.ts";
import { Session, type SessionOptions } from "./wire/session.ts";

export type ClientOptions = Omit<SessionOptions, "onEvent" | "onConnected">;

/** Pause between two attempts of an idempotent request; most of the waiting is for a connection. */
const pauseMs = 20;
/**
 * Each server keeps up to three copies of its last 500 transactions in its heap, whatever their size. So a large write is
 * followed by empty ones, which keep the average below this.
 */
const averageTransactionBytes = 32 * 1024;
/** Enough requests to share the servers' syncs, and well below the 1,000 that a server lets wait. */
const restrictedAtOnceMax = 200;

export class Client {
  /** The endpoints, as readable text. */
  readonly where: string;
  /** The total size of the values that this client has written, or may have. */
  writtenBytes = 0;
  readonly #options: ClientOptions;
  readonly #session: Session;
  readonly #access: Access;
  /** Callbacks for the next change, by path. */
  readonly #watchers = new Map<string, Set<() => void>>();
  readonly #onConnected = new Set<() => void>();

  constructor(options: ClientOptions) {
    this.#options = options;
    this.where = `zookeeper at ${options.endpoints.map(({ host, port }) => `${host}:${port}`).join(",")}`;
    this.#access = options.credentials === undefined ? "everybody" : "creator";
    this.#session = new Session({
      ...options,
      onEvent: (path) => {
        for (const watcher of this.#watchers.get(path) ?? []) watcher();
      },
      onConnected: () => {
        for (const listener of this.#onConnected) listener();
      },
    });
  }

  /**
   * Reads all values at one moment, linearizably: covers everything acknowledged before the call. A node that does not
   * exist yields undefined.
   */
  readLatest(barrier: string, paths: readonly string[]): Promise<readonly (Node | undefined)[]> {
    return this.#insist("read", async () => {
      const [passed, found] = await Promise.all([this.#barrier(barrier), this.#session.ask(readAll(paths))]);
      this.#passed(barrier, passed);
      return this.#nodes(paths, found);
    });
  }

  /**
   * Reads all values at one moment that covers everything this client has seen before. A node that does not exist
   * yields undefined.
   */
  readSeen(paths: readonly string[]): Promise<readonly (Node | undefined)[]> {
    return this.#insist("read", async () => this.#nodes(paths, await this.#session.ask(readAll(paths))));
  }

  /** Lists the children of each path, unsorted and linearizably. A node that does not exist yields undefined. */
  listLatest(barrier: string, paths: readonly string[]): Promise<readonly (readonly string[] | undefined)[]> {
    return this.#insist("read", async () => {
      const [passed, ...found] = await Promise.all([
        this.#barrier(barrier),
        ...paths.map((path) => this.#session.ask(getChildren(path))),
      ]);
      this.#passed(barrier, passed);
      return found.map((reply, index) => this.#present(paths[index] ?? "", reply));
    });
  }

  /** Reads several values in one round trip, each at its own moment. A node that does not exist yields undefined. */
  readEach(paths: readonly string[]): Promise<readonly (Node | undefined)[]> {
    return this.#insist("read", async () => {
      const found = await Promise.all(paths.map((path) => this.#session.ask(getData(path, false))));
      return found.map((reply, index) => this.#present(paths[index] ?? "", reply));
    });
  }

  /** Like {@link readEach}, without the values. */
  statEach(paths: readonly string[]): Promise<readonly (Stat | undefined)[]> {
    return this.#insist("read", async () => {
      const found = await Promise.all(paths.map((path) => this.#session.ask(exists(path, false))));
      return found.map((reply, index) => this.#present(paths[index] ?? "", reply));
    });
  }

  /** True if this client has a user, but the node was created without one, and so is open to everybody. */
  async isLeftOpen(path: string): Promise<boolean> {
    if (this.#access === "everybody") return false;
    return (
      (await this.#insist("read", async () => this.#present(path, await this.#session.ask(isPublic(path))))) === true
    );
  }

  /** Leaves the nodes, and all below them, to this client's user alone. Each is changed after those below it. */
  async restrict(paths: readonly string[]): Promise<void> {
    for (let at = 0; at < paths.length; at += restrictedAtOnceMax) {
      const some = paths.slice(at, at + restrictedAtOnceMax);
      const children = await this.listLatest("/", some);
      await this.restrict(children.flatMap((names = [], index) => names.map((name) => `${some[index]}/${name}`)));
      await this.#insist("write", () =>
        Promise.all(some.map(async (path) => this.#codeOf(path, await this.#session.ask(setAccess(path, "creator"))))),
      );
    }
  }

  /** Sends the transaction once; rejects with LOG_APPEND_UNKNOWN if no answer arrives. */
  transact(operations: readonly Operation[]): Promise<TransactionResult> {
    return this.#once(() => this.#transact(operations));
  }

  /** Repeats the transaction until it is answered; only for idempotent ones. */
  transactWithRetry(operations: readonly Operation[]): Promise<TransactionResult> {
    return this.#insist("write", () => this.#transact(operations));
  }

  /** Removes each node separately, with retries, and returns the code of each. Idempotent. */
  removeEach(paths: readonly string[]): Promise<readonly number[]> {
    return this.#insist("write", async () => {
      const replies = await Promise.all(paths.map((path) => this.#session.ask(remove(path))));
      return replies.map((reply, index) => this.#codeOf(paths[index] ?? "", reply));
    });
  }

  /**
   * Creates a node, with retries. Returns 0, `noNode` (the parent is missing) or `nodeExists`. Use it only if creating
   * the node twice is harmless.
   */
  createWithRetry(path: string, value: Uint8Array): Promise<number> {
    return this.#insist("write", async () =>
      this.#codeOf(path, await this.#counted(value.length, this.#session.ask(create(path, value, this.#access)))),
    );
  }

  /**
   * Sets the value regardless of the version, with retries. Returns 0 or `noNode`. Use it only if setting the value
   * twice is harmless.
   */
  setWithRetry(path: string, value: Uint8Array): Promise<number> {
    return this.#insist("write", async () =>
      this.#codeOf(path, await this.#counted(value.length, this.#session.ask(setData(path, value, anyVersion)))),
    );
  }

  /**
   * Calls `onChange` with the current node: once the watch is set, after each change that the server reports, and after
   * each new connection. The node is undefined if it does not exist or could not be read.
   */
  watch(path: string, onChange: (node: Node | undefined) => void): { readonly close: () => void } {
    let isClosed = false;
    const check = async (): Promise<void> => {
      const node = await this.#arm(path);
      if (!isClosed) onChange(node);
    };
    const watcher = (): void => void check();
    const watchers = this.#watchers.get(path) ?? new Set();
    this.#watchers.set(path, watchers.add(watcher));
    this.#onConnected.add(watcher);

    watcher();
    return {
      close: () => {
        isClosed = true;
        this.#onConnected.delete(watcher);
        watchers.delete(watcher);
        if (watchers.size === 0 && this.#watchers.get(path) === watchers) this.#watchers.delete(path);
      },
    };
  }

  close(): Promise<void> {
    return this.#session.close();
  }

  /** An error whose message names the servers. */
  error(errorCode: ErrorCode, what: string, cause?: unknown): QuipuError {
    return new QuipuError(errorCode, `${this.where}: ${what}`, { cause });
  }

  /** Sets the watch and returns the node. Does not reject if no answer arrives, because watchers also poll. */
  async #arm(path: string): Promise<Node | undefined> {
    try {
      const reply = await this.#session.ask(getData(path, true));
      if (reply.done) return reply.value;
      // For a missing node only `exists` reports when it is created.
      if (reply.code === code.noNode) await this.#session.ask(exists(path, true));
      return undefined;
    } catch (error) {
      if (error instanceof Unanswered) return undefined;
      throw error;
    }
  }

  /**
   * ZooKeeper's own `sync` does not need a quorum: a deposed leader that has not noticed it yet also answers. A
   * transaction needs a quorum, and the session's reads after it see everything that was committed before it.
   */
  #barrier(path: string): Promise<Reply<TransactionResult>> {
    return this.#session.ask(transaction([{ type: "check", path, version: anyVersion }], this.#access));
  }

  #passed(path: string, reply: Reply<TransactionResult>): void {
    if (!reply.done) throw this.#refusal(path, reply.code);
    if (reply.value.done) return;
    if (reply.value.code === code.noNode)
      throw this.error("LOG_CORRUPT", `${path} is missing: another client removed it`);
    throw this.#refusal(path, reply.value.code);
  }

  /** Counts a write when it has ended, so that a measurement that it causes includes it. */
  #counted<T>(bytes: number, write: Promise<T>): Promise<T> {
    return write.finally(() => {
      this.writtenBytes += bytes;
      // Their outcome doesn't matter, and the next request reports a lost connection.
      for (let left = bytes; left > averageTransactionBytes; left -= averageTransactionBytes)
        this.#barrier("/").catch(() => undefined);
    });
  }

  async #transact(operations: readonly Operation[]): Promise<TransactionResult> {
    const bytes = operations.reduce((sum, each) => sum + ("value" in each ? each.value.length : 0), 0);
    const reply = await this.#counted(bytes, this.#session.ask(transaction(operations, this.#access)));
    const first = operations[0]?.path ?? "";
    if (!reply.done) throw this.#refusal(first, reply.code);
    const result = reply.value;
    if (!result.done) this.#mustBeOrdinary(operations[result.failed]?.path ?? first, result.code);
    return result;
  }

  #nodes(paths: readonly string[], reply: Reply<readonly (Node | number)[]>): readonly (Node | undefined)[] {
    if (!reply.done) throw this.#refusal(paths[0] ?? "", reply.code);
    return paths.map((path, index) => {
      const found = reply.value[index] ?? code.noNode;
      if (typeof found !== "number") return found;
      if (found === code.noNode) return undefined;
      throw this.#refusal(path, found);
    });
  }

  #present<T>(path: string, reply: Reply<T>): T | undefined {
    if (reply.done) return reply.value;
    if (reply.code === code.noNode) return undefined;
    throw this.#refusal(path, reply.code);
  }

  #codeOf(path: string, reply: Reply<unknown>): number {
    if (reply.done) return code.ok;
    this.#mustBeOrdinary(path, reply.code);
    return reply.code;
  }

  /** Accepts the codes that callers handle; throws for all others. */
  #mustBeOrdinary(path: string, refusal: number): void {
    switch (refusal) {
      case code.noNode:
      case code.nodeExists:
      case code.badVersion:
      case code.notEmpty:
        return;
      default:
        throw this.#refusal(path, refusal);
    }
  }

  /** A refusal is an answer, so nothing was done. */
  #refusal(path: string, refusal: number): QuipuError {
    const what = `${path}: ${codeName(refusal)}`;
    switch (refusal) {
      case code.noAuth:
      case code.invalidAcl:
      case code.authFailed:
        return this.error("INVALID_CONFIGURATION", `${what}: permission denied for ${this.#whoWeAre()}`);
      case code.unimplemented:
        return this.error("INVALID_CONFIGURATION", `${what}: ZooKeeper 3.6 or later is required`);
      case code.quotaExceeded:
        return this.error("LOG_FULL", what);
      default:
        return this.error("NOQUORUM", what);
    }
  }

  #whoWeAre(): string {
    const { credentials } = this.#options;
    return credentials === undefined
      ? "a client without user and password"
      : `user ${credentials.slice(0, credentials.indexOf(":"))} with this password`;
  }

  async #once<T>(attempt: () => Promise<T>): Promise<T> {
    try {
      return await attempt();
    } catch (error) {
      if (!(error instanceof Unanswered)) throw error;
      throw this.error(error.sent ? "LOG_APPEND_UNKNOWN" : "NOQUORUM", error.message, error);
    }
  }

  async #insist<T>(kind: "read" | "write", attempt: () => Promise<T>): Promise<T> {
    const deadlineMs = performance.now() + this.#options.timeoutMs;
    let mayBeDone = false;
    for (;;) {
      try {
        return await attempt();
      } catch (error) {
        if (!(error instanceof Unanswered)) throw this.#afterDoubt(error, mayBeDone);
        mayBeDone ||= error.sent && kind === "write";
        if (performance.now() >= deadlineMs || this.#session.isClosed) {
          throw this.error(mayBeDone ? "LOG_APPEND_UNKNOWN" : "NOQUORUM", error.message, error);
        }
      }
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
    }
  }

  /** If an earlier attempt may have been applied, no failure is definite. */
  #afterDoubt(error: unknown, mayBeDone: boolean): unknown {
    if (!mayBeDone || !(error instanceof QuipuError)) return error;
    const errorCode = error.code === "NOQUORUM" ? "LOG_APPEND_UNKNOWN" : error.code;
    return new QuipuError(errorCode, error.message, { outcome: "unknown", cause: error });
  }
}
