/** Converts the requests of a handler into commands, and classifies them. */
import type { Lsn } from "@quipu/core";
import type { Command, OnceCommand, Operation, TransactionCommand } from "@quipu/state";
import type { HandlerRequest } from "../requests/caller.ts";
import type { Request } from "./reach.ts";

export type TransactionalCommand = Operation | TransactionCommand | OnceCommand;

/** Returns the command of a request. For the requests of the hot path, it is built with views of the same bytes. */
export function commandOf(request: Exclude<HandlerRequest<Lsn>, { readonly type: "localReply" }>): Request {
  if (request.type === "write") return request.command as Exclude<Command, { readonly type: "split" }> as Request;
  if (request.type === "add") {
    const { database, bytes, start, end, delta } = request;
    return { type: "add", database, key: bytes.subarray(start, end), delta };
  }
  if (request.type === "onceAdd") {
    const { id, retentionMs, bornAtMs, add } = request;
    const name = id.bytes.subarray(id.start, id.end);
    const command = commandOf(add) as Operation;
    return { type: "once", id: name, retentionMs, bornAtMs, forgetsRefusals: true, command };
  }
  return request.operation;
}

/**
 * True for a request with an idempotency key and a lock. It may repeat one that had a lock on another shard, because
 * locks are not part of the fingerprint. A coordinator has stored the outcomes then, and only a coordinator can make
 * the reply.
 */
export function isFencedOnce(command: Command): command is OnceCommand {
  if (command.type !== "once" || command.command.type !== "transaction") return false;
  return command.command.conditions.some(({ type }) => type === "locked");
}
