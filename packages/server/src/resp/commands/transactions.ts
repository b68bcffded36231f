/**
 * MULTI, EXEC, DISCARD, WATCH, UNWATCH: one transaction is one record
 * (https://redis.io/docs/latest/develop/using-commands/transactions/).
 */
import { lsn, type QuipuError } from "@quipu/core";
import { RespWriter } from "@quipu/protocol";
import { divideMulti } from "@quipu/shard";
import { isOnDatabase, type Operation, type OutcomeValue, type Position, type TransactionCommand } from "@quipu/state";
import { type CommandArguments, type CommandFlag, formatByContext, keysFrom, Refusal } from "@quipu/state/redis";
import { carriedScriptBytesMax, loadedScriptBytesMax } from "../../common/limits.ts";
import type { CommandEntry, RespConnection } from "../base/connection-interface.ts";
import { planContextOf, type ReplyContext, writeFailure } from "../base/plan.ts";
import { contextOf, type PlannedReply, plannedReplyOf, transactionReply } from "../base/planned-reply.ts";
import { failureText } from "../base/refusal.ts";
import type { QueuedCommand, TransactionPlan } from "../base/transaction-state.ts";

export interface BuiltTransaction {
  readonly command: TransactionCommand;
  readonly context: ReplyContext;
  /** True if the connection has all replies already, and no key is watched. */
  readonly isLocal: boolean;
}

function multi(connection: RespConnection): void {
  const { transaction } = connection;
  if (transaction.isOpen) throw new Refusal("ERR MULTI calls can not be nested");
  transaction.begin();
  transaction.isOpen = true;
  connection.transactionChanged();
  connection.replyLocally((reply) => reply.simpleString("OK"));
}

function discard(connection: RespConnection): void {
  if (!connection.transaction.isOpen) throw new Refusal("ERR DISCARD without MULTI");
  connection.transaction.end();
  connection.transactionChanged();
  connection.replyLocally((reply) => reply.simpleString("OK"));
}

function exec(connection: RespConnection): void {
  const { command, context, isLocal } = takeTransaction(connection);
  if (isLocal) {
    // There is nothing to write to the log.
    connection.replyLocally((reply) => context.write(reply, { type: "array", items: [] }));
  } else {
    connection.submitCommand(command, formatByContext, context);
  }
}

/** Ends the open MULTI and turns it into one command. `outer` is Q.ONCE or Q.FENCE, if EXEC is inside one of them. */
export function takeTransaction(connection: RespConnection, outer?: string): BuiltTransaction {
  const { transaction } = connection;
  if (!transaction.isOpen) throw new Refusal("ERR EXEC without MULTI");
  const { plan } = transaction;
  transaction.end();
  connection.transactionChanged();
  if (plan === undefined) throw new Refusal("EXECABORT Transaction discarded because of previous errors.");
  const { operations, replies, watches, databaseBefore } = plan;
  const command = { type: "transaction", watches, conditions: [], atomicity: "each", operations } as const;
  const refusal = refusalOfWhole(command, outer);
  if (refusal !== undefined) {
    connection.client.database = databaseBefore;
    connection.transactionChanged();
    throw new Refusal(`EXECABORT Transaction discarded because of: ${refusal}`);
  }
  const context = transactionReply(replies);
  const isSelecting = connection.client.database !== databaseBefore;
  const isLocal = watches.length === 0 && replies.every((reply) => reply instanceof Uint8Array);
  return { command, isLocal, context: isSelecting ? selectingContext(connection, databaseBefore, context) : context };
}

/**
 * The maximum number of commands on whole databases in one MULTI. Each goes to every shard; one per database is more
 * than clients use.
 */
const wholeCommandsMax = 16;

/**
 * Returns the reason why a MULTI's commands on whole databases are refused, or undefined. Anything that several shards
 * cannot do is refused on one shard too, so that a split breaks no application
 * (docs/design/transactions.md#same-replies).
 */
function refusalOfWhole(command: TransactionCommand, outer: string | undefined): string | undefined {
  const count = command.operations.filter(isOnDatabase).length;
  if (count === 0) return undefined;
  if (count > wholeCommandsMax) return `a MULTI can contain at most ${wholeCommandsMax} database-wide commands`;
  if (outer !== undefined) return `${outer} does not accept database-wide commands`;
  if (divideMulti(command) !== undefined) return undefined;
  return "database-wide reads (DBSIZE, KEYS, SCAN) cannot appear between commands on keys; FLUSHDB, FLUSHALL and SCRIPT FLUSH cannot be combined with commands on keys or with WATCH";
}

/** Wraps `context` so that a SELECT inside the transaction has no effect if EXEC does nothing. */
function selectingContext(connection: RespConnection, databaseBefore: number, context: ReplyContext): ReplyContext {
  const settle = (isDone: boolean): void => {
    if (!isDone) connection.client.database = databaseBefore;
    connection.transaction.isBlocking = false;
    connection.transactionChanged();
  };
  connection.transaction.isBlocking = true;
  connection.transactionChanged();
  return {
    write(reply, outcome) {
      settle(outcome.type === "array");
      context.write(reply, outcome);
    },
    fail(reply, error) {
      settle(false);
      writeFailure(reply, error, context);
    },
  };
}

/** Asks for the versions of the keys. EXEC waits for them, and checks them. */
function watch(connection: RespConnection, args: CommandArguments): void {
  const { transaction, client, server } = connection;
  if (transaction.isOpen) throw new Refusal("ERR WATCH inside MULTI is not allowed");
  const keys = keysFrom(args, 1);
  if (transaction.watches.length + transaction.watchesPending + keys.length > server.limits.watchedKeysMax) {
    throw new Refusal(`OVERLOADED a connection can watch at most ${server.limits.watchedKeysMax} keys`);
  }
  const { database } = client;
  let failure: QuipuError | undefined;
  keys.forEach((key, index) => {
    const isLast = index === keys.length - 1;
    const answered = (reply: RespWriter): void => {
      transaction.watchesPending -= 1;
      if (!isLast) return;
      if (failure === undefined) reply.simpleString("OK");
      else reply.error(failureText(failure));
    };
    transaction.watchesPending += 1;
    connection.submitRead(
      { operation: { type: "versionOf", database, key }, format: formatByContext },
      {
        write(reply, outcome) {
          transaction.watch({ database, key, version: positionOf(outcome) });
          answered(reply);
        },
        fail(reply, error) {
          failure ??= error;
          answered(reply);
        },
      },
    );
  });
}

/** Parses a position of the form `lsn-index`. */
function positionOf(outcome: OutcomeValue): Position {
  const text = outcome.type === "bytes" ? new TextDecoder().decode(outcome.value) : "";
  const [position, index] = text.split("-").map(Number);
  return { lsn: lsn(position ?? Number.NaN), index: index ?? 0 };
}

function transactionCommand(
  name: string,
  arity: number,
  since: string,
  summary: string,
  run: (connection: RespConnection, args: CommandArguments) => void,
  mustWait?: (connection: RespConnection) => boolean,
): CommandEntry {
  const flags: readonly CommandFlag[] = ["noscript", "loading", "stale"];
  return {
    name,
    arity,
    flags: name === "exec" ? [...flags, "skip_slowlog"] : [...flags, "fast", "allow_busy"],
    ...(name === "watch" ? { syntax: "key [key ...]", keys: [1, -1, 1] as const, keyUse: ["RO"] } : {}),
    group: "transactions",
    since,
    summary,
    complexity: name === "exec" ? "Depends on commands in the transaction" : "O(1)",
    action: { type: "flow", isImmediate: name !== "unwatch", run, ...(mustWait === undefined ? {} : { mustWait }) },
  };
}

/** True while WATCH has not yet read all versions that the transaction needs. */
function hasUnknownWatches({ transaction }: RespConnection): boolean {
  return transaction.watchesPending > 0;
}

/** True while versions are unknown or queued commands are not planned. Check this before {@link takeTransaction}. */
export function isNotPlanned(connection: RespConnection): boolean {
  const { transaction } = connection;
  if (hasUnknownWatches(connection)) return true;
  if (!transaction.isOpen || transaction.isBroken) return false;
  return !planTransaction(connection);
}

export const transactionCommands: readonly CommandEntry[] = [
  transactionCommand("multi", 1, "1.2.0", "Start a transaction", multi),
  transactionCommand("exec", 1, "1.2.0", "Execute all commands queued after MULTI", exec, isNotPlanned),
  transactionCommand("discard", 1, "2.0.0", "Discard all commands queued after MULTI", discard, hasUnknownWatches),
  transactionCommand("watch", -2, "2.2.0", "Abort the next EXEC if any of the keys changes", watch),
  {
    name: "unwatch",
    arity: 1,
    flags: ["noscript", "loading", "stale", "fast", "allow_busy"],
    group: "transactions",
    since: "2.2.0",
    summary: "Stop watching all keys",
    complexity: "O(1)",
    action: {
      type: "local",
      isBarrier: true,
      run({ transaction }, _, reply) {
        transaction.unwatch();
        reply.simpleString("OK");
      },
    },
  },
];

// Turns the queued commands of a MULTI into one transaction for EXEC. The connection itself replies to some of them
// (INFO, COMMAND DOCS). There may be thousands, so planning runs a few milliseconds at a time, and other connections
// have their turns in between.

/** The time limit for planning one transaction in one turn. Other clients wait during it. */
const planningMsMax = 5;

/** Replies up to this length are never refused. Those of commands that change something (`OK`) are short. */
const shortReplyBytes = 1024;

/**
 * Plans as many commands as the time limit allows. Returns false if planning must continue in the connection's next
 * turn.
 */
function planTransaction(connection: RespConnection): boolean {
  const { transaction, server, client } = connection;
  const { queued, watches } = transaction;
  transaction.plan ??= {
    operations: [],
    replies: [],
    watches,
    databaseBefore: client.database,
    replyBytes: 0,
    scriptBytes: 0,
    loadedScriptBytes: 0,
    flushesScripts: false,
  };
  // Keep a reference: closing the connection for using too much memory also ends its transaction.
  const { plan } = transaction;
  const { replies } = plan;
  const beganAtMs = server.clock.monotonicMs();
  while (replies.length < queued.length) {
    replies.push(planCommand(connection, queued[replies.length] as QueuedCommand<CommandEntry>, plan));
    const elapsedMs = server.clock.monotonicMs() - beganAtMs;
    if (elapsedMs < planningMsMax || replies.length === queued.length) continue;
    server.turns.spend(elapsedMs);
    connection.waitForTurn();
    return false;
  }
  return true;
}

function planCommand(
  connection: RespConnection,
  { entry, args }: QueuedCommand<CommandEntry>,
  transactionPlan: TransactionPlan,
): PlannedReply {
  const { server } = connection;
  const reply = new RespWriter(connection.protocol);
  const { action } = entry;
  server.statistics.byCommand.row(entry.name).calls += 1;
  try {
    if (action.type === "state") {
      // An earlier command of the same transaction may have selected another database.
      const planned = action.plan(args, planContextOf(connection));
      const { operation, show } = planned;
      transactionPlan.flushesScripts ||= operation.type === "loadScript" && operation.script === null;
      const isOnScripts = operation.type === "loadScript" || operation.type === "knownScripts";
      if (isOnScripts && show !== undefined && !transactionPlan.flushesScripts) {
        if (operation.type === "loadScript") transactionPlan.loadedScriptBytes += operation.script?.source.length ?? 0;
        if (operation.type === "loadScript" && transactionPlan.loadedScriptBytes > loadedScriptBytesMax) {
          throw new Refusal(`ERR the scripts loaded in one MULTI can total at most ${loadedScriptBytesMax} bytes`);
        }
        return sendAhead(connection, operation, contextOf(show));
      }
      const isByHash = entry.name.startsWith("evalsha");
      transactionPlan.operations.push(isByHash ? withinLimit(operation, transactionPlan) : operation);
      return plannedReplyOf(planned);
    }
    if (action.type !== "local") throw new Refusal("ERR Command not allowed inside a transaction");
    action.run(connection, args, reply);
    refuseTooLong(reply.length, transactionPlan.replyBytes, server.limits.transactionRepliesBytesMax);
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    reply.truncate(0);
    reply.error(error.text);
  }
  transactionPlan.replyBytes += reply.length;
  server.memory.grew(reply.length);
  return reply.take();
}

/**
 * Sends SCRIPT LOAD or SCRIPT EXISTS just before the transaction, and keeps the reply for the transaction's reply. They
 * go to every shard, which no command in a transaction can, and they use no keys.
 */
function sendAhead(connection: RespConnection, operation: Operation, context: ReplyContext): PlannedReply {
  const kept = new RespWriter(connection.protocol);
  connection.submitCommand(operation, formatByContext, {
    write: (_, outcome) => context.write(kept, outcome),
    fail: (_, error) => writeFailure(kept, error, context),
  });
  return () => kept.take();
}

/**
 * Drops an EVALSHA's script text once the transaction carries too much. Otherwise thousands of short EVALSHAs could
 * become a command of a gigabyte.
 */
function withinLimit(operation: Operation, plan: TransactionPlan): Operation {
  if (operation.type !== "runScript" && operation.type !== "readScript") return operation;
  plan.scriptBytes += operation.source?.length ?? 0;
  return plan.scriptBytes > carriedScriptBytesMax ? { ...operation, source: null } : operation;
}

function refuseTooLong(bytes: number, bytesBefore: number, bytesMax: number): void {
  if (bytes <= shortReplyBytes || bytesBefore + bytes <= bytesMax) return;
  throw new Refusal(
    `OVERLOADED server information is limited to ${bytesMax} bytes per transaction; send this command separately`,
  );
}
