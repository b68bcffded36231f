/** Handles an entry of the counter table whose expiry is due. */
import type { HashFields } from "../collections/hash-fields.ts";
import { isLeftoverDatabase, isWindowDatabase } from "../common/field-name.ts";
import { keepImported } from "../merge/merge-table.ts";
import { enterWindow, hasEnded, type WindowCounters } from "../rules/window-entry.ts";
import type { ExpiryHeap } from "../storage/expiry-heap.ts";
import type { EndContext } from "../storage/state-table.ts";
import type { ClosedWindows } from "./closed-windows.ts";
import type { DrainingCounters } from "./draining-counters.ts";

/** The members of the counter table that this module uses. */
interface Counters extends WindowCounters {
  readonly rates: DrainingCounters;
  readonly expiry: ExpiryHeap;
  readonly fields: HashFields;
  readonly windows: ClosedWindows;
  database(id: number): number;
  remove(id: number, lsn: number, index: number): void;
}

/** Ends a due key. A key with an intent stays until its transaction is complete (transactions/finish.ts). */
export function endCounter(counters: Counters, id: number, context: EndContext): void {
  if (isLeftoverDatabase(counters.database(id))) return counters.fields.endNext(id);
  if (context.isImported(id)) return keepImported(counters.expiry, id, context);
  if (isWindowDatabase(counters.database(id))) return counters.windows.end(id, context);
  if (context.hasIntent(id)) {
    context.stayed++;
    return counters.expiry.setAside(id);
  }
  const now = { counters, logTimeMs: context.logTimeMs };
  if (!hasEnded(now, id)) {
    enterWindow(now, id);
    return void counters.rates.postpone(id, now.logTimeMs);
  }
  counters.remove(id, context.lsn, context.index);
  context.expiredKeys++;
}
