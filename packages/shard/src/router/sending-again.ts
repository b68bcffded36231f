/**
 * Resends the commands that were in flight to a shard when it was split (docs/design/sharding.md#splits): in order,
 * according to the new map, and before any newer command of the same client. So clients notice nothing.
 */
import type { Lsn, QuipuError } from "@quipu/core";
import type { ShardMap, SlotSet } from "@quipu/routing";
import {
  type DatabaseOperation,
  isRead,
  type Operation,
  operationsOf,
  type OutcomeValue,
  type SessionCommand,
} from "@quipu/state";
import { isOfNode, type ReturnedRequest } from "../replica/returned-requests.ts";
import { type Caller, type HandlerRequest, ReturnedError } from "../requests/caller.ts";
import { isHoldCommand } from "../transactions/hold-shares.ts";
import type { TransactionRunner } from "../transactions/coordinator.ts";
import { slotNone } from "./cross-shard-order.ts";
import {
  type AskAgain,
  Gathering,
  joinAnswers,
  joinSession,
  sessionShares,
  type ShardAnswer,
  type Share,
} from "./gathering.ts";
import { commandOf, isWhole, onlyShard, reachOf, type Request, type TransactionalCommand } from "./reach.ts";
import { ReplyQueue, type ReplyQueueOwner } from "./reply-queue.ts";
import { spreadTogether } from "./whole-in-multi.ts";
import { type Spread, spread } from "./whole-operations.ts";

/** The paths on which the router can send a command. Each answers at `index`. */
export interface Routes {
  readonly map: () => ShardMap;
  /** Returns the reply queue of a caller. Needed for callers that used the handler of the only shard directly. */
  readonly replyQueueOf: (caller: Caller) => ReplyQueue;
  readonly owner: ReplyQueueOwner;
  readonly submit: (caller: Caller, tag: number, request: HandlerRequest<Lsn>) => void;
  readonly toShard: (shard: number, replyQueue: ReplyQueue, index: number, request: HandlerRequest<Lsn>) => void;
  readonly toEveryShard: (replyQueue: ReplyQueue, index: number, operation: DatabaseOperation) => void;
  readonly asShares: (replyQueue: ReplyQueue, index: number, command: SessionCommand) => void;
  readonly asTransaction: (replyQueue: ReplyQueue, index: number, command: TransactionalCommand) => void;
}

/** Resends the requests. `slots` are those that the shard had before the split. */
export function sendAgain(routes: Routes, returned: readonly ReturnedRequest[], slots: SlotSet): void {
  // Do this first, or a resent write would log a barrier for a later read on the shard that no longer has its keys.
  for (const { caller, tag } of returned) if (caller instanceof ReplyQueue) caller.noteReturned(tag);
  for (const { caller, tag, request } of returned) {
    if (caller.returned !== undefined && request.type !== "refused") caller.returned(request, slots);
    else if (isOfNode(request)) {
      caller.fail(tag, new ReturnedError());
      caller.flush();
    } else if (caller instanceof ReplyQueue && caller.owner !== routes.owner) {
      // Redis Cluster clients have a router of their own.
      caller.owner.sendAgain([{ caller, tag, request }], slots);
    } else if (caller instanceof ReplyQueue) {
      caller.sendInTurn(tag, () => {
        if (request.type === "refused") caller.fail(tag, request.error);
        else resend(routes, caller, tag, request);
        caller.flush();
      });
    } else if (request.type === "refused") {
      const replyQueue = routes.replyQueueOf(caller);
      replyQueue.settle(replyQueue.take(tag, slotNone), request.error);
    } else routes.submit(caller, tag, request);
  }
}

/** Routes one request again. `index` is the one that it had in its reply queue since it arrived. */
export function resend(routes: Routes, replyQueue: ReplyQueue, index: number, request: HandlerRequest<Lsn>): void {
  if (request.type === "localReply") return replyQueue.localReply(index);
  const command = commandOf(request);
  if (isWhole(command)) return replyQueue.sendAlone(index, () => routes.toEveryShard(replyQueue, index, command));
  // A hold may now have parts on the other shard. A session batch only takes holds whose counters are all in one slot.
  const isOnHold = command.type !== "session" && operationsOf(command).some(isHoldCommand);
  const only = isOnHold ? undefined : onlyShard(reachOf(routes.map(), command));
  if (only !== undefined) return routes.toShard(only, replyQueue, index, request);
  replyQueue.sendAlone(index, () => {
    if (command.type === "session") routes.asShares(replyQueue, index, command);
    else routes.asTransaction(replyQueue, index, command);
  });
}

type Answered = Parameters<AskAgain>[2];

interface AskingAgainOptions {
  readonly map: () => ShardMap;
  readonly submit: (shard: number, from: Caller, request: HandlerRequest<Lsn>) => void;
  readonly transactions: TransactionRunner;
  /** The user who sent the command. */
  readonly user: string | undefined;
}

/** Calls `ask` when it is the command's turn among the caller's returned commands. */
type InTurn = (ask: () => void) => void;

/**
 * Resends one shard's part of a command over several shards, if that shard was split before it executed the part
 * (docs/design/sharding.md#splits). Only this part is resent: the other parts may be done, and the caller's later
 * commands may be in flight to their shards.
 */
export function askingAgain({ map, submit, transactions, user }: AskingAgainOptions, inTurn: InTurn): AskAgain {
  const ask = <Part extends Request>(
    requests: readonly { readonly shard: number; readonly request: Part }[],
    join: (answers: readonly ShardAnswer[]) => OutcomeValue | QuipuError,
    answered: Answered,
  ): void => {
    const finish = (answers: readonly ShardAnswer[]): void => answered(join(answers));
    new Gathering(requests, finish, () => undefined, again).ask(user, (shard, from, part) => {
      submit(shard, from, requestOf(part));
    });
  };
  const again: AskAgain = (request, slots, answered) => {
    inTurn(() => {
      if (!askNow(request, slots, answered)) answered(new ReturnedError());
    });
  };
  const askNow = (request: HandlerRequest<Lsn>, slots: SlotSet, answered: Answered): boolean => {
    if (request.type !== "write" && request.type !== "readInOrder" && request.type !== "read") return false;
    const command = (request.type === "write" ? request.command : request.operation) as Request;
    const onDatabases = operationsOf(command).filter(isWhole);
    if (onDatabases.length > 0) {
      // The cursor of a scan says nothing about one shard alone.
      if (onDatabases.some(({ type }) => type === "scan")) return false;
      const present = map();
      // The shard may have been split again in the meantime.
      const hasSome = (shard: number): boolean => !slots.without(present.slotsOf(shard)).equals(slots);
      // Shard 0 needs scripts and rules even without slots, because a merge may give it some.
      const isFirstEmpty = slots.size === 0 || present.slotsOf(0).size === 0;
      const owners = present.shards.filter((shard) => hasSome(shard) || (shard === 0 && isFirstEmpty));
      // After a merge, the answer would also cover the keys of another part.
      const hasMore = owners.some((shard) => present.slotsOf(shard).without(slots).size > 0);
      if (hasMore && onDatabases.some(isRead)) return false;
      const spreadOf = (operation: DatabaseOperation): Spread => spread(present, owners, operation, () => 0);
      const { requests, combine } = isWhole(command) ? spreadOf(command) : spreadTogether(onDatabases, spreadOf);
      ask<Request>(requests, (answers) => joinAnswers(answers, !onDatabases.every(isRead), combine), answered);
      return true;
    }
    const only = onlyShard(reachOf(map(), command));
    if (only !== undefined) {
      ask([{ shard: only, request: command }], ([answer]) => outcomeOf(answer), answered);
    } else if (command.type === "session") {
      const shares = sessionShares(map(), command);
      if (shares === undefined) return false;
      ask(shares, (answers) => joinShares(shares, answers), answered);
    } else transactions.run(command, answered, user);
    return true;
  };
  return again;
}

export function joinShares(
  shares: readonly Share<SessionCommand>[],
  answers: readonly ShardAnswer[],
): OutcomeValue | QuipuError {
  return joinAnswers(answers, true, (outcomes) => joinSession(shares, outcomes));
}

function outcomeOf(answer: ShardAnswer | undefined): OutcomeValue | QuipuError {
  return answer?.outcome ?? { type: "nil" };
}

function requestOf(command: Request): HandlerRequest<Lsn> {
  const isReading = command.type !== "once" && command.type !== "session" && command.type !== "transaction";
  if (isReading && isRead(command)) return { type: "readInOrder", operation: command };
  return { type: "write", command: command as Operation };
}
