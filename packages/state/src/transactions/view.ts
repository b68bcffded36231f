/** Lists the transactions in progress that a shard knows, for nodes that complete them and for operators. */
import { firstFieldDatabase } from "@quipu/tables/common/field-name";
import type { CommitProtocol, TransactionId } from "@quipu/tables/common/transaction-id";
import { keepsWindows } from "@quipu/tables/rules/rule-set";
import type { State } from "@quipu/tables/state";
import type { KeyIntents } from "@quipu/tables/storage/intents";
import { coveredIntents, eachKey, type ReadOperation } from "../operations/operations.ts";

export interface TransactionInProgress {
  readonly transaction: TransactionId;
  /** The primary shard of a three-phase transaction is listed as a participant. */
  readonly role: "primary" | "participant";
  /**
   * A participant is "prepared" until the finish, then "finished" until `forget`. The primary shard is "committed"
   * until `complete`. Aborted transactions are not listed.
   */
  readonly state: "prepared" | "committed" | "finished";
  readonly protocol: CommitProtocol;
  readonly startedAtMs: number;
  /** Log time after which other nodes may complete it. */
  readonly deadlineMs: number;
  /** Log time of the commit; 0 while it is prepared. */
  readonly decidedAtMs: number;
  readonly participants: readonly number[];
  /** A slot by which this shard is found. */
  readonly slot: number;
}

export function* transactionsInProgress({ branches, decisions }: State): Generator<TransactionInProgress, void> {
  for (const { head, state, slots, decidedAtMs } of branches.all()) {
    const { transaction, protocol, startedAtMs, deadlineMs, participants } = head;
    const shown = state === "prepared" ? "prepared" : "finished";
    const slot = slots[0]?.slot ?? transaction.primarySlot;
    yield {
      transaction,
      role: "participant",
      state: shown,
      protocol,
      startedAtMs,
      deadlineMs,
      decidedAtMs,
      participants,
      slot,
    };
  }
  for (const commitment of decisions.commitments.values()) {
    const { transaction, protocol, startedAtMs, deadlineMs, decidedAtMs, participants } = commitment;
    const slot = transaction.primarySlot;
    yield {
      transaction,
      role: "primary",
      state: "committed",
      protocol,
      startedAtMs,
      deadlineMs,
      decidedAtMs,
      participants,
      slot,
    };
  }
}

/**
 * Finds the prepared transactions that would change what a read sees. A linearizable read waits for them
 * (docs/design/transactions.md#reads).
 *
 * True if one of the first `count` transactions that this replica has prepared is not finished, and reserves a change
 * of a key of the read, or of a field of such a key. A read of single fields ignores additions to other fields. Reads
 * of whole databases name no keys, but a scan of windows waits for all keys under KEEP, or an invoice could miss their usage.
 */
export function hasPreparedChange(state: State, operation: ReadOperation, count: number): boolean {
  const { intents } = state;
  if (intents.size === 0) return false;
  const isOfFields = (operation.database ?? 0) >= firstFieldDatabase;
  const changes = (intent: KeyIntents | undefined): boolean => {
    if (intent === undefined || intent.mode === "read" || (intent.mode === "fields" && isOfFields)) return false;
    return intent.firstOwner !== undefined && intent.firstOwner.ordinal <= count;
  };
  if (operation.type === "scan" && operation.range !== undefined) {
    const isKept = ({ database, key }: KeyIntents): boolean =>
      database === operation.database && keepsWindows(state.counters.rules.inherited(database, key));
    return [...intents.all()].some((intent) => changes(intent) && isKept(intent));
  }
  let isFound = coveredIntents(state, operation).some(changes);
  eachKey(operation, (database, key) => void (isFound ||= changes(intents.find(database, key))));
  return isFound;
}
