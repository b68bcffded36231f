/**
 * Turns the queued commands of a MULTI into one transaction for EXEC. The connection itself replies to some of them
 * (INFO, COMMAND DOCS). There may be thousands, so it works some milliseconds at a time, and other connections have
 * their turns in between.
 */
import { redisErrorText } from "@quipu/core";
import { RespWriter } from "@quipu/protocol";
import type { Operation } from "@quipu/state";
import { Refusal } from "../../arguments/refusal.ts";
import { carriedScriptBytesMax, loadedScriptBytesMax } from "../../common/limits.ts";
import type { CommandEntry, RespConnection } from "./connection-face.ts";
import { planContextOf, type ReplyContext } from "./plan.ts";
import { contextOf, type PlannedReply, plannedReplyOf } from "./planned-reply.ts";
import { formatByContext } from "./reply-format.ts";
import type { QueuedCommand, TransactionPlan } from "./transaction-state.ts";

/** Time for one transaction in one turn. Other clients wait for it. */
const planningMsMax = 5;

/** Replies up to this length are never refused. Those of commands that change something (`OK`) are short. */
const shortReplyBytes = 1024;

/** Plans as much as possible in its time. False: continue at the connection's next turn. */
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
  // If the connection is closed because of its memory, its transaction ends too.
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
 * SCRIPT LOAD and SCRIPT EXISTS go to every shard, which no command in a transaction can. They use no keys, so they are sent just before it, and
 * their replies are kept for its reply.
 */
function sendAhead(connection: RespConnection, operation: Operation, context: ReplyContext): PlannedReply {
  const kept = new RespWriter(connection.protocol);
  connection.submitCommand(operation, formatByContext, {
    write: (_, outcome) => context.write(kept, outcome),
    fail: (_, error) => context.fail(kept, error),
  });
  return () => kept.take();
}

/** Without the limit, thousands of short EVALSHAs would become a command of a gigabyte. */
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
