/**
 * Runs a MULTI that has commands on whole databases (docs/design/transactions.md#same-replies). They go to every shard,
 * as outside of a MULTI, and the commands on keys are one transaction in between:
 *
 *   MULTI  DBSIZE   INCR a  INCR b   KEYS *  DBSIZE  EXEC
 *          before   on keys          after
 */
import { QuipuError } from "@quipu/core";
import {
  type DatabaseOperation,
  isRead,
  itemsOf,
  type Operation,
  type OutcomeValue,
  type TransactionCommand,
} from "@quipu/state";
import { joinAnswers } from "./gathering.ts";
import { isWhole } from "./reach.ts";
import type { Spread } from "./whole-operations.ts";

export interface DividedMulti {
  readonly before: readonly DatabaseOperation[];
  /**
   * The commands on keys. Undefined if there are none, and no watches or conditions; all operations are then in
   * `before`.
   */
  readonly onKeys: TransactionCommand | undefined;
  readonly after: readonly DatabaseOperation[];
}

/**
 * Divides a MULTI into its three parts. Returns undefined if several shards cannot run it: it must be all-or-nothing, a
 * command on a whole database stands between commands on keys, or such a command is a change that would have to be
 * atomic with them.
 */
export function divideMulti(command: TransactionCommand): DividedMulti | undefined {
  const { operations, watches, conditions } = command;
  const whole = operations.filter(isWhole);
  const others = operations.filter((operation) => !isWhole(operation));
  if (command.atomicity === "all") return undefined;
  if (others.length + watches.length + conditions.length === 0) return { before: whole, onKeys: undefined, after: [] };
  const start = Math.max(
    0,
    operations.findIndex((operation) => !isWhole(operation)),
  );
  if (!whole.every(isRead) || operations.slice(start, start + others.length).some(isWhole)) return undefined;
  return { before: whole.slice(0, start), onKeys: { ...command, operations: others }, after: whole.slice(start) };
}

type Answered = (outcome: OutcomeValue | QuipuError) => void;

export interface MultiWays {
  /** Answers with an array, or one error for all. */
  readonly toEveryShard: (operations: readonly DatabaseOperation[], answered: Answered) => void;
  readonly asTransaction: (command: TransactionCommand, answered: Answered) => void;
}

export function runDivided({ before, onKeys, after }: DividedMulti, routes: MultiWays, answered: Answered): void {
  if (onKeys === undefined) return routes.toEveryShard(before, answered);
  // As in any MULTI, commands that fail do not stop the others.
  const read = (operations: readonly DatabaseOperation[], next: (items: readonly OutcomeValue[]) => void): void => {
    if (operations.length === 0) return next([]);
    routes.toEveryShard(operations, (answer) => {
      const outcome = asOutcome(answer);
      next(outcome.type === "array" ? outcome.items : operations.map(() => outcome));
    });
  };
  read(before, (first) =>
    routes.asTransaction(onKeys, (outcome) => {
      if (outcome instanceof QuipuError || outcome.type !== "array") return answered(outcome);
      read(after, (last) => answered({ type: "array", items: [...first, ...outcome.items, ...last] }));
    }),
  );
}

function asOutcome(answer: OutcomeValue | QuipuError): OutcomeValue {
  return answer instanceof QuipuError ? { type: "error", code: answer.code } : answer;
}

/** Each shard gets its requests for all operations as one transaction. The combined outcome is an array. */
export function spreadTogether(
  operations: readonly DatabaseOperation[],
  spreadOf: (operation: DatabaseOperation) => Spread,
): Spread<TransactionCommand> {
  const byShard = new Map<number, Operation[]>();
  const plans = operations.map((operation) => {
    const { requests, combine } = spreadOf(operation);
    const indexes = requests.map(({ shard, request }) => {
      const own = byShard.get(shard) ?? [];
      byShard.set(shard, own);
      return { shard, at: own.push(request) - 1 };
    });
    return { indexes, combine, changes: !isRead(operation) };
  });
  const shards = [...byShard.keys()];
  return {
    requests: [...byShard].map(([shard, own]) => ({
      shard,
      request: { type: "transaction", watches: [], conditions: [], atomicity: "each", operations: own },
    })),
    combine(outcomes) {
      const itemsByShard = new Map(shards.map((shard, index) => [shard, itemsOf(outcomes[index])]));
      const items = plans.map(({ indexes, combine, changes }): OutcomeValue => {
        const answers = indexes.map(({ shard, at }) => ({
          shard,
          outcome: itemsByShard.get(shard)?.[at] as OutcomeValue,
        }));
        return asOutcome(joinAnswers(answers, changes, combine));
      });
      return { type: "array", items };
    },
  };
}
