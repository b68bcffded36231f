/** Handles a key whose expiry time has come. */
import { isLeftoverDatabase } from "../../common/field-name.ts";
import type { ExpiryHeap } from "../../storage/expiry-heap.ts";
import type { EndContext } from "../../storage/state-table.ts";
import type { HashFields } from "../hashes/hash-fields.ts";
import { enterWindow, hasEnded } from "../rules/window-entry.ts";

/** The methods of the counter table that this module uses. */
type Counters = Parameters<typeof hasEnded>[0]["counters"] & {
  readonly expiry: ExpiryHeap;
  readonly fields: Pick<HashFields, "endNext">;
  database(id: number): number;
  remove(id: number, lsn: number, index: number): void;
};

/** Ends a due key. A key with an intent stays until its transaction is complete (transactions/finish.ts). */
export function endCounter(counters: Counters, id: number, context: EndContext): void {
  if (isLeftoverDatabase(counters.database(id))) return counters.fields.endNext(id);
  if (context.hasIntent(id)) {
    context.stayed++;
    return counters.expiry.setAside(id);
  }
  const now = { counters, logTimeMs: context.logTimeMs };
  if (!hasEnded(now, id)) return enterWindow(now, id);
  counters.remove(id, context.lsn, 0);
  context.expiredKeys++;
}
