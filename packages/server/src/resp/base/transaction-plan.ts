/**
 * Turns the queued commands of a MULTI into one transaction for EXEC. The connection itself replies to some of them
 * (INFO, COMMAND DOCS). There may be thousands, so planning runs a few milliseconds at a time, and other connections
 * have their turns in between.
 */
import { redisErrorText } from "@quipu/core";
import { RespWriter } from "@quipu/protocol";
import type { Operation } from "@quipu/state";
import { formatByContext, Refusal } from "@quipu/state/redis";
import { carriedScriptBytesMax, loadedScriptBytesMax } from "../../common/limits.ts";
import type { CommandEntry, RespConnection } from "./connection-interface.ts";
import { planContextOf, type ReplyContext } from "./plan.ts";
import { contextOf, type PlannedReply, plannedReplyOf } from "./planned-reply.ts";
import type { QueuedCommand, TransactionPlan } from "./transaction-state.ts";

/** The time limit for planning one transaction in one turn. Other clients wait during it. */
const planningMsMax = 5;

/** Replies up to this length are never refused. Those of commands that change something (`OK`) are short. */
const shortReplyBytes = 1024;

/**
 * Plans as many commands as the time limit allows. Returns false if planning must continue in the connection's next
 * turn.
 */
export function planTransaction(connection: RespConnection): boolean {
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
          throw new Refusal(redisErrorText("TOO_MANY_STEPS"));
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
    fail: (_, error) => context.fail(kept, error),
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
    `OVERLOADED replies about the server may take ${bytesMax} bytes of one transaction; ask for this one outside of it`,
  );
}
