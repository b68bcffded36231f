/**
 * Splits the shard (docs/design/sharding.md#splits). From this command on it has fewer slots, and records that were
 * sent to it before are void. Its state still has to be divided: see {@link StateSplit}.
 */
import type { SlotSet } from "@quipu/routing";
import { failure, ok, type OutcomeValue } from "@quipu/tables/common/outcome";
import type { SplitCommand } from "@quipu/tables/common/split-command";
import { isChangedBySplit } from "@quipu/tables/holds/moved-holds";
import type { State } from "@quipu/tables/state";

/**
 * ok | error, and nothing is done: ABORTED if the slots have changed, or if a transaction changes a hold that would
 * get parts.
 */
export function applySplit(state: State, command: SplitCommand, isAlone: boolean): OutcomeValue {
  const { child, epoch, base, leaving, staying } = command;
  const isValid =
    isAlone &&
    child > 0 &&
    base > state.lsn &&
    leaving.size > 0 &&
    leaving.size + staying.size === leaving.with(staying).size;
  if (!isValid) return failure("INVALID_ARGUMENT");
  const isPresent = epoch === state.epoch + 1 && (state.slots?.equals(leaving.with(staying)) ?? true);
  const isMerging = state.merge.imported !== undefined;
  if (!isPresent || isMerging || isHoldInTransaction(state, leaving)) return failure("ABORTED");
  state.waitQueue.returnAll();
  state.locks.answerAll(state);
  state.epoch = epoch;
  state.slots = staying;
  state.split = command;
  return ok;
}

/**
 * True if a cross-shard transaction has prepared a new entry for a hold that the split would cut into parts. It would
 * then finish without the parts. Such a transaction soon ends, and then the shard can be split.
 */
function isHoldInTransaction({ branches, holds }: State, leaving: SlotSet): boolean {
  for (const { slots } of branches.all()) {
    for (const { mode, database, key } of slots.flatMap(({ reservations }) => reservations)) {
      const id = mode === "write" || mode === "hold" ? holds.find(database, key) : -1;
      if (id >= 0 && isChangedBySplit(holds, leaving, id)) return true;
    }
  }
  return false;
}
