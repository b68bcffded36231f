/**
 * `Q.ONCE <key> [AT ms] <command…>`: applies the command once, however often it is sent. `Q.ONCE <key> EXEC` does the
 * same for the open MULTI. If the key is a UUIDv7, it contains the time, as with `AT`.
 */
import { ownedId } from "@quipu/state";
import { type CommandArguments, integerAt, isWord, keyAt, nameAt, Refusal, syntaxError } from "@quipu/state/redis";
import { timeOfUuid7 } from "../../common/idempotency-key.ts";
import { isWaitingLock } from "../../locks/take-lock.ts";
import type { CommandEntry, CommandTable, RespConnection } from "../base/connection-interface.ts";
import { replyWhenLocked } from "../base/lock-reply.ts";
import { isExec, keysOfInner, onceName, readInner } from "./inner-command.ts";
import { isNotPlanned } from "./transactions.ts";

interface OnceHeader {
  readonly id: Uint8Array;
  readonly bornAtMs: number | null;
  /** The words of the inner command. */
  readonly inner: CommandArguments;
}

function readHeader(args: CommandArguments): OnceHeader {
  const id = keyAt(args, 1);
  if (id.length === 0) throw new Refusal("ERR the idempotency key is empty");
  const hasTime = args.length > 2 && isWord(args[2] as Uint8Array, "at");
  if (hasTime && args.length < 5) throw syntaxError();
  const bornAtMs = hasTime ? integerAt(args, 3) : timeOfUuid7(id, 0, id.length);
  if (bornAtMs !== null && bornAtMs < 0) throw new Refusal("ERR the time of an idempotency key must not be negative");
  return { id, bornAtMs, inner: args.slice(hasTime ? 4 : 2) };
}

function once(table: CommandTable, connection: RespConnection, args: CommandArguments): void {
  const { id: given, bornAtMs, inner } = readHeader(args);
  const { command, format, context } = readInner(table, connection, inner, "Q.ONCE");
  const retentionMs = connection.server.idempotencyRetentionMs;
  // For users with an owner, authorizing-handler.ts adds the owner to the key.
  const id = connection.client.user?.owner === undefined ? ownedId(undefined, given) : given;
  const terms = { type: "once", id, retentionMs, bornAtMs, forgetsRefusals: true } as const;
  if (command.type !== "transaction" && isWaitingLock(command)) replyWhenLocked(connection, command, terms);
  else connection.submitCommand({ ...terms, command }, format, context);
}

/** Number of words before the inner command. */
function innerStart(args: CommandArguments): number {
  return args.length > 4 && isWord(args[2] as Uint8Array, "at") ? 4 : 2;
}

/**
 * True if the inner command is Q.LOCK. A lock may have to wait in its queue, which is possible only if no earlier reply
 * is due.
 */
function isLock(args: CommandArguments): boolean {
  return nameAt(args, innerStart(args)) === "q.lock";
}

export function onceCommands(table: CommandTable): readonly CommandEntry[] {
  return [
    {
      name: onceName,
      syntax: "idempotency-key [AT unix-time-milliseconds] command [argument ...]",
      arity: -3,
      flags: ["write", "denyoom", "movablekeys"],
      movableKeys: (args) => keysOfInner(table, args, innerStart(args)),
      group: "quipu",
      since: "0.1.0",
      summary: "Run a command at most once per idempotency key",
      complexity: "That of the command",
      action: {
        type: "flow",
        isImmediate: true,
        mustWait: (connection, args) =>
          (isExec(args, innerStart(args)) && isNotPlanned(connection)) ||
          (isLock(args) && connection.pendingOrdered > 0),
        run: (connection, args) => once(table, connection, args),
      },
    },
  ];
}
