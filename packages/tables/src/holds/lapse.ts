/** Ends a pass that has not reported in time (docs/design/plans.md#passes). Like the end of any hold, it changes no counter. */
import type { KeyStore } from "../counters/key-store.ts";
import { planLimits } from "../rules/plans.ts";
import type { EndContext } from "../storage/state-table.ts";
import { type HeldAmount, type HoldContent, holdSettled } from "./hold.ts";
import { endAt, type HoldEnd } from "./hold-ends.ts";
import { decodePass, encodePass } from "./pass.ts";
import { type ReserveHolds, shrinkReserve } from "./reserve.ts";

/** The members of the hold store that this file uses. */
interface Holds extends ReserveHolds {
  database(id: number): number;
  giveBack(id: number, amounts: readonly HeldAmount[]): number;
  take(id: number, amounts: readonly HeldAmount[]): void;
  rewrite(id: number, content: HoldContent): void;
  extend(id: number, end: HoldEnd): void;
  close(id: number, state: typeof holdSettled, atMs: number): void;
}

/**
 * An open pass, whose end was at `endedAtMs`, gives back its slots and estimates. It stays for a day with amounts of 0 on
 * its allowances, so that its usage can still be booked in their periods. Then it is closed.
 */
export function lapsePass(counters: KeyStore, holds: Holds, id: number, endedAtMs: number, context: EndContext): void {
  const database = holds.database(id);
  const content = holds.content(id);
  const pass = decodePass(content.pass as Uint8Array);
  const pins = content.amounts.slice(0, pass.allowances).map((amount) => ({ ...amount, delta: 0 }));
  const untilMs = endedAtMs + (pass.state === "open" ? planLimits.lapsedMs : 0);
  holds.catchUpWindows(database, content.amounts, context);
  holds.giveBack(id, content.amounts);
  if (pass.state !== "open" || untilMs <= context.logTimeMs) holds.close(id, holdSettled, untilMs);
  else {
    const meters = pass.meters.map((meter) => ({ ...meter, estimate: 0 }));
    const lapsed = encodePass({ ...pass, state: "lapsed", revision: pass.revision + 1, meters });
    holds.rewrite(id, { ...content, amounts: pins, pass: lapsed });
    holds.take(id, pins);
    holds.extend(id, endAt(untilMs));
  }
  for (const pin of pins) shrinkReserve(counters, holds, database, pin, context);
}
