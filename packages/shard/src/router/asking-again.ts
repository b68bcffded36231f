/**
 * Resends one shard's part of a command over several shards, if that shard was split before it executed the part
 * (docs/design/sharding.md#splits). Only this part is resent: the other parts may be done, and the caller's later
 * commands may be in flight to their shards.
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
import type { Caller, HandlerRequest } from "../requests/caller.ts";
import { SentBack } from "../requests/sent-back.ts";
import type { TransactionRunner } from "../transactions/runner.ts";
import { type AskAgain, Gathering, joinAnswers, type ShardAnswer } from "./gathering.ts";
import { isWhole, onlyShard, type Request, reachOf } from "./reach.ts";
import { isFencedOnce } from "./requests.ts";
import { joinSession, sessionShares, type Share } from "./shares.ts";
import { spreadTogether } from "./whole-in-multi.ts";
import { type Spread, spread } from "./whole-operations.ts";

type Answered = Parameters<AskAgain>[2];

export interface AskingAgainOptions {
  readonly map: () => ShardMap;
  readonly submit: (shard: number, from: Caller, request: HandlerRequest<Lsn>) => void;
  readonly transactions: TransactionRunner;
  /** The user who sent the command. */
  readonly user: string | undefined;
}

/** Calls `ask` when it is the command's turn among the caller's commands that were sent back. */
export type InTurn = (ask: () => void) => void;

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
      if (!askNow(request, slots, answered)) answered(new SentBack());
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
      const owners = present.shards.filter((shard) => present.rangesOf(shard).some(({ first }) => slots.has(first)));
      const spreadOf = (operation: DatabaseOperation): Spread => spread(present, owners, operation, () => 0);
      const { requests, combine } = isWhole(command) ? spreadOf(command) : spreadTogether(onDatabases, spreadOf);
      ask<Request>(requests, (answers) => joinAnswers(answers, !onDatabases.every(isRead), combine), answered);
      return true;
    }
    const only = onlyShard(reachOf(map(), command));
    if (only !== undefined && !isFencedOnce(command)) {
      ask([{ shard: only, request: command }], ([answer]) => outcomeOf(answer), answered);
    } else if (command.type === "session") {
      const shares = sessionShares(map(), command);
      if (shares === undefined) return false;
      ask(shares, (answers) => joinShares(shares, answers), answered);
    } else transactions.run(command, answered, answered, user);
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
