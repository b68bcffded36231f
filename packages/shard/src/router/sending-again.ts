/**
 * Resends the commands that were in flight to a shard when it was split (docs/design/sharding.md#splits): in order,
 * according to the new map, and before any newer command of the same client. So clients notice nothing.
 */
import type { Lsn } from "@quipu/core";
import type { ShardMap, SlotSet } from "@quipu/routing";
import { type DatabaseOperation, operationsOf, type SessionCommand } from "@quipu/state";
import { isOfNode, type TakenBack } from "../replica/taken-back.ts";
import type { Caller, HandlerRequest } from "../requests/caller.ts";
import { SentBack } from "../requests/sent-back.ts";
import { isHoldCommand } from "../transactions/hold-shares.ts";
import { slotNone } from "./cross-shard-order.ts";
import { ReplyQueue, type ReplyQueueOwner } from "./reply-queue.ts";
import { isWhole, onlyShard, reachOf } from "./reach.ts";
import { commandOf, type TransactionalCommand } from "./requests.ts";

/** The paths on which the router can send a command. Each answers at `place`. */
export interface Ways {
  readonly map: () => ShardMap;
  /** Returns the reply queue of a caller. Needed for callers that used the handler of the only shard directly. */
  readonly replyQueueOf: (caller: Caller) => ReplyQueue;
  readonly owner: ReplyQueueOwner;
  readonly submit: (caller: Caller, tag: number, request: HandlerRequest<Lsn>) => void;
  readonly toShard: (shard: number, replyQueue: ReplyQueue, place: number, request: HandlerRequest<Lsn>) => void;
  readonly toEveryShard: (replyQueue: ReplyQueue, place: number, operation: DatabaseOperation) => void;
  readonly asShares: (replyQueue: ReplyQueue, place: number, command: SessionCommand) => void;
  readonly asTransaction: (replyQueue: ReplyQueue, place: number, command: TransactionalCommand) => void;
}

/** Resends the requests. `slots` are those that the shard had before the split. */
export function sendAgain(ways: Ways, takenBack: readonly TakenBack[], slots: SlotSet): void {
  for (const { caller, tag, request } of takenBack) {
    if (caller.sentBack !== undefined && request.type !== "refused") caller.sentBack(request, slots);
    else if (isOfNode(request)) {
      caller.fail(tag, new SentBack());
      caller.flush();
    } else if (caller instanceof ReplyQueue && caller.owner !== ways.owner) {
      // Redis Cluster clients have a router of their own.
      caller.owner.sendAgain([{ caller, tag, request }], slots);
    } else if (caller instanceof ReplyQueue) {
      caller.sendInTurn(tag, () => {
        if (request.type === "refused") caller.fail(tag, request.error);
        else resend(ways, caller, tag, request);
        caller.flush();
      });
    } else if (request.type === "refused") {
      const replyQueue = ways.replyQueueOf(caller);
      replyQueue.fail(replyQueue.take(tag, slotNone), request.error);
      replyQueue.flush();
    } else ways.submit(caller, tag, request);
  }
}

/** Routes one request again. `place` is the place that it has had in its reply queue since it arrived. */
export function resend(ways: Ways, replyQueue: ReplyQueue, place: number, request: HandlerRequest<Lsn>): void {
  if (request.type === "localReply") return replyQueue.localReply(place);
  const command = commandOf(request);
  if (isWhole(command)) return replyQueue.sendAlone(place, () => ways.toEveryShard(replyQueue, place, command));
  // A hold may now have parts on the other shard. A session batch only takes holds whose counters are all in one slot.
  const isOnHold = command.type !== "session" && operationsOf(command).some(isHoldCommand);
  const only = isOnHold ? undefined : onlyShard(reachOf(ways.map(), command));
  if (only !== undefined) return ways.toShard(only, replyQueue, place, request);
  replyQueue.sendAlone(place, () => {
    if (command.type === "session") ways.asShares(replyQueue, place, command);
    else ways.asTransaction(replyQueue, place, command);
  });
}
