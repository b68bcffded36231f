/**
 * Runs every command that does not take the fast path. It finds the command, checks it in the order of Redis
 * (existence, arity, authentication, MULTI), and then submits, answers or queues it.
 */
import { suggestion } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import {
  type CommandArguments,
  hasArity,
  hasFlag,
  keyIndexes,
  nameAt,
  Refusal,
  repeatedKeyBytes,
  requestKeysMax,
  textAt,
  wrongArity,
} from "@quipu/state/redis";
import { requestWordsMax } from "../common/limits.ts";
import { hostFor } from "./base/cluster-replies.ts";
import type { CommandRow } from "./base/statistics.ts";
import type { CommandEntry, RespConnection } from "./base/connection-interface.ts";
import { replyWhenErased } from "./base/erase-reply.ts";
import { replyWhenLocked } from "./base/lock-reply.ts";
import { planContextOf } from "./base/plan.ts";
import { failureText, unknownCommandText, unknownSubcommandText } from "./base/refusal.ts";
import { bytesOf, heldBytesOf } from "./base/transaction-state.ts";
import { commandTable, findCommand } from "./commands/command-table.ts";
import { refuseTooManyKeys } from "./commands/operation-words.ts";
import { httpRefusal, isHttpRequest } from "./cross-protocol.ts";

/** Runs one command. Returns false if it has to wait; call again with the same arguments after the next reply. */
export function dispatch(connection: RespConnection, args: CommandArguments): boolean {
  const { byCommand } = connection.server.statistics;
  const found = findCommand(args);
  if ((found.entry === undefined || !hasArity(found.entry, args.length)) && isHttpRequest(args)) {
    connection.server.crossProtocol.warn({ address: connection.client.address });
    // The rest of the input is not executed.
    connection.evict(httpRefusal);
    return true;
  }
  const row = found.entry === undefined ? undefined : byCommand.row(found.entry.name);
  let hasBegun = false;
  try {
    const entry = check(connection, found, args);
    connection.client.lastCommand = entry.name;
    if (waitsUntilLoaded(connection, entry, args)) {
      connection.waitUntilLoaded();
      return false;
    }
    if (connection.transaction.isOpen && !runsInsideMulti(entry)) return enqueue(connection, entry, args);
    hasBegun = true;
    return runTimed(connection, entry, args, byCommand.row(entry.name));
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    if (connection.pendingReads > 0) return false;
    if (row !== undefined) {
      if (hasBegun) row.failed += 1;
      else row.rejected += 1;
    }
    refuse(connection, hasBegun ? error.text : loseTransaction(connection, error.text, found.entry));
    return true;
  }
}

/** Runs the command, and records for how long it occupied the server. */
function runTimed(connection: RespConnection, entry: CommandEntry, args: CommandArguments, row: CommandRow): boolean {
  const { byCommand } = connection.server.statistics;
  connection.countFor(row);
  const beganAtMs = byCommand.pause();
  let isStarted = false;
  let isRefused = false;
  try {
    isStarted = run(connection, entry, args);
  } catch (error) {
    // A refused command waits for earlier reads, and is then dispatched again.
    isStarted = connection.pendingReads === 0;
    isRefused = true;
    throw error;
  } finally {
    if (isStarted) {
      const elapsedMs = byCommand.pause() - beganAtMs;
      row.calls += 1;
      row.add(1, elapsedMs);
      connection.server.turns.spend(elapsedMs);
      // A refused command did nothing, and may contain a secret: `CONFIG SET requirepass …`, `Q.ONCE key AUTH …`.
      if (!isRefused) noteIfSlow(connection, entry, args, elapsedMs);
    }
  }
  return isStarted;
}

function noteIfSlow(
  { server, client }: RespConnection,
  entry: CommandEntry,
  args: CommandArguments,
  elapsedMs: number,
): void {
  const { slowlogLogSlowerThan, slowlogMaxLen, latencyMonitorThreshold } = server.settings;
  const microseconds = Math.floor(elapsedMs * 1000);
  // Commands that are allowed before authentication may contain a token.
  const isNoted = !hasFlag(entry, "skip_slowlog") && !hasFlag(entry, "no_auth");
  const isSlow = slowlogLogSlowerThan >= 0 && microseconds >= slowlogLogSlowerThan && isNoted;
  const isEvent = latencyMonitorThreshold > 0 && elapsedMs >= latencyMonitorThreshold;
  if (!isSlow && !isEvent) return;
  const atSeconds = Math.floor(server.clock.wallMs() / 1000);
  if (isSlow) {
    server.slowLog.add(
      { atSeconds, microseconds, address: client.address, clientName: client.name },
      args,
      slowlogMaxLen,
    );
  }
  if (isEvent) {
    const event = hasFlag(entry, "fast") ? "fast-command" : "command";
    server.latencyEvents.add(event, { atSeconds, ms: Math.floor(elapsedMs) });
  }
}

function check(
  connection: RespConnection,
  found: ReturnType<typeof findCommand>,
  args: CommandArguments,
): CommandEntry {
  const { entry, container } = found;
  if (entry === undefined) {
    throw new Refusal(
      container === undefined
        ? `${unknownCommandText(args)}${hintOf(args)}`
        : unknownSubcommandText(container.name, args[1] as Uint8Array),
    );
  }
  if (!hasArity(entry, args.length)) throw new Refusal(wrongArity(entry.name));
  if (connection.transaction.queuedWords + args.length > requestWordsMax && !runsInsideMulti(entry)) {
    throw new Refusal(
      `ERR a command or transaction can have at most ${requestWordsMax} words; send fewer keys at once`,
    );
  }
  if (args.length > requestKeysMax) refuseTooManyKeys(keyIndexes(entry, args).length);
  const { user } = connection.client;
  if (user === undefined) {
    if (!hasFlag(entry, "no_auth")) throw new Refusal("NOAUTH Authentication required.");
  } else if (!user.isAdmin && hasFlag(entry, "admin")) {
    // Rights on keys are checked by the authorizing handler (authorizing-handler.ts).
    throw new Refusal(`NOPERM User ${user.name} has no permissions to run the '${entry.name}' command`);
  }
  if (connection.transaction.isOpen && (hasFlag(entry, "no_multi") || changesSubscriptions(entry))) {
    throw new Refusal("ERR Command not allowed inside a transaction");
  }
  refuseAmongMessages(connection, entry);
  redirectWhereNotServed(connection, entry, args);
  refuseWhileLoading(connection, entry);
  refuseWhileAside(connection, entry);
  return entry;
}

const changesSubscriptions = ({ name }: CommandEntry): boolean => name.endsWith("subscribe");

const allowedAmongMessages: ReadonlySet<string> = new Set(["ping", "quit", "reset"]);

/** Refuses most commands of a subscribed RESP2 client, which could not tell a reply from a message. */
function refuseAmongMessages({ transaction, protocol }: RespConnection, entry: CommandEntry): void {
  if (
    !transaction.isSubscribed ||
    protocol !== 2 ||
    changesSubscriptions(entry) ||
    allowedAmongMessages.has(entry.name)
  ) {
    return;
  }
  const allowed = "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context";
  throw new Refusal(`ERR Can't execute '${entry.name}': ${allowed}`);
}

/**
 * True if a handshake must wait until the node serves. An error would make clients reconnect, and ioredis fails its
 * commands after twenty attempts. Replying with success, as Redis does, is not possible: the users are not loaded yet,
 * and clients with several addresses use any server that replies to HELLO.
 */
function waitsUntilLoaded({ server }: RespConnection, { name }: CommandEntry, args: CommandArguments): boolean {
  if ((name !== "hello" && name !== "auth") || server.loading === undefined) return false;
  return name === "hello" || (server.users.areRequired && !server.users.isAdminToken(textAt(args, args.length - 1)));
}

/** A sick or full node answers only handshakes, probes, and questions about itself and the other nodes. */
function refuseWhileAside({ server: { aside } }: RespConnection, entry: CommandEntry): void {
  if (aside === undefined) return;
  const isHarmless = hasFlag(entry, "loading") || entry.name === "ping" || entry.name.startsWith("cluster|");
  if (!isHarmless || hasFlag(entry, "admin") || hasFlag(entry, "pubsub")) throw new Refusal(failureText(aside));
}

/**
 * Refuses a command while the node is loading. The error begins with LOADING, as in Redis, so clients know that they
 * should wait.
 */
function refuseWhileLoading({ server }: RespConnection, entry: CommandEntry): void {
  const { loading } = server;
  if (loading === undefined || hasFlag(entry, "loading")) return;
  throw new Refusal(`LOADING Quipu is loading and waiting for ${loading}`);
}

function runsInsideMulti(entry: CommandEntry): boolean {
  return entry.action.type === "flow" && entry.action.isImmediate === true;
}

function run(connection: RespConnection, entry: CommandEntry, args: CommandArguments): boolean {
  const { action } = entry;
  switch (action.type) {
    case "state": {
      const plan = action.plan(args, planContextOf(connection));
      if (plan.operation.type === "erase") return replyWhenErased(connection, plan.operation);
      const isAnswered = replyWhenLocked(connection, plan.operation);
      return isAnswered === false ? connection.submit(plan) : isAnswered === true;
    }
    case "local":
      if (connection.pendingReads > 0) return false;
      if (action.isBarrier === true && connection.pendingOrdered > 0) return false;
      connection.replyLocally((reply) => action.run(connection, args, reply));
      return true;
    case "flow":
      if (connection.pendingReads > 0 || action.mustWait?.(connection, args) === true) return false;
      action.run(connection, args);
      return true;
    case "container":
      if (connection.pendingReads > 0) return false;
      connection.replyLocally((reply) => action.run?.(reply));
      return true;
    default:
      return action satisfies never;
  }
}

function enqueue(connection: RespConnection, entry: CommandEntry, args: CommandArguments): boolean {
  if (connection.pendingReads > 0) return false;
  const { transaction } = connection;
  const { queuedCommandsMax, queuedBytesMax } = connection.server.limits;
  const bytes = bytesOf(args) + repeatedKeyBytes(entry.name, args);
  if (transaction.queued.length >= queuedCommandsMax || transaction.queuedBytes + bytes > queuedBytesMax) {
    throw new Refusal(
      `OVERLOADED a transaction can contain at most ${queuedCommandsMax} commands and ${queuedBytesMax} bytes`,
    );
  }
  const keys = keyIndexes(entry, args).length;
  refuseTooManyKeys(transaction.queuedKeys + keys);
  if (!transaction.isBroken) {
    transaction.queue(entry, args, bytes, keys);
    connection.server.memory.grew(heldBytesOf(args));
  }
  connection.replyLocally((reply) => reply.simpleString("QUEUED"));
  return true;
}

/**
 * Handles a command that was refused before it began, and returns the error text. As in Redis, an open MULTI is then
 * aborted, or ends if the command is EXEC.
 */
function loseTransaction(connection: RespConnection, text: string, entry: CommandEntry | undefined): string {
  const { transaction } = connection;
  if (entry?.name !== "exec") {
    transaction.isBroken ||= transaction.isOpen;
    return text;
  }
  transaction.end();
  connection.transactionChanged();
  return `EXECABORT Transaction discarded because of: ${text.replace(/^ERR /, "")}`;
}

function refuse(connection: RespConnection, text: string): void {
  connection.server.statistics.errorReplied(text);
  connection.replyLocally((reply) => reply.error(text));
}

/**
 * Suggests the most similar command for an unknown name that begins with `q.`. Other names get no hint, as in Redis.
 */
function hintOf(args: CommandArguments): string {
  const name = nameAt(args, 0) ?? "";
  if (!name.startsWith("q.")) return "";
  const own = [...commandTable.entries()].map((entry) => entry.name).filter((known) => known.startsWith("q."));
  return suggestion(name, own).toUpperCase().replace("; DID YOU MEAN", "; did you mean");
}

// `MOVED`: sends a client to another node if this one currently does not serve the keys of its command (Redis Cluster
// specification, "Redirection").

/**
 * Throws a MOVED or CLUSTERDOWN refusal if this node does not serve a key of the command. Never CROSSSLOT, because
 * commands over several shards are transactions.
 */
function redirectWhereNotServed(
  connection: RespConnection,
  entry: CommandEntry,
  commandArguments: CommandArguments,
): void {
  const { cluster } = connection.server;
  if (cluster === undefined || cluster.isWhole) return;
  for (const index of keyIndexes(entry, commandArguments)) {
    const key = commandArguments[index];
    if (key === undefined) continue;
    const slot = keySlot(key);
    const owner = cluster.ownerOf(slot);
    if (owner === "here") continue;
    // The text of Redis. Clients try again a little later.
    if (owner === undefined) throw new Refusal("CLUSTERDOWN Hash slot not served");
    throw new Refusal(`MOVED ${slot} ${hostFor(owner, connection.client)}:${owner.port}`);
  }
}
