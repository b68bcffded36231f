/**
 * Finds the prepared transactions that would change what a read sees. A linearizable read waits for them
 * (docs/design/transactions.md#reads).
 */
import { firstFieldDatabase } from "../common/field-name.ts";
import { eachKey, type ReadOperation } from "../operations/operations.ts";
import type { State } from "../tables/state.ts";

/**
 * True if one of the first `count` transactions that this replica has prepared is not finished, and reserves a change
 * of a key of the read, or of a field of such a key. A read of single fields ignores additions to other fields. Reads
 * of whole databases name no keys.
 */
export function hasPreparedChange({ intents }: State, operation: ReadOperation, count: number): boolean {
  if (intents.size === 0) return false;
  const isOfFields = (operation.database ?? 0) >= firstFieldDatabase;
  let isFound = false;
  eachKey(operation, (database, key) => {
    const intent = intents.find(database, key);
    if (intent === undefined || intent.mode === "read" || (intent.mode === "fields" && isOfFields)) return;
    isFound ||= intent.firstOwner !== undefined && intent.firstOwner.ordinal <= count;
  });
  return isFound;
}
