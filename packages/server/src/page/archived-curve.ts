/**
 * Builds the last day's curve of a counter from its history in the archive, for a counter that the node has not been
 * sampling.
 */
import type { KeyName } from "@quipu/state";
import { changesMax } from "../history/history-limits.ts";
import type { HistoryDocument } from "../history/history-document.ts";
import type { HistoryReader } from "../history/history-reader.ts";
import { Curve, fineStepMs } from "./curve.ts";

export const dayMs = 86_400_000;

/**
 * The owner of all history requests for curves. Any user can ask for curves, so together they get the share of one
 * user. No real user can have this name.
 */
const curvesOwner = "the page";

export interface KnownCurve {
  readonly curve: Curve;
  /** The time from which the curve is complete. */
  readonly sinceMs: number;
}

/**
 * Returns the curve of the day before `nowMs`, in the same steps as if the node had sampled the counter. Rejects with
 * the errors of the history reader.
 */
export async function archivedCurve(
  history: Pick<HistoryReader, "read">,
  name: KeyName,
  nowMs: number,
): Promise<KnownCurve> {
  // The last change of each step is enough, so those of a whole day fit into one answer, however busy the counter is.
  const question = { ...name, sinceMs: nowMs - dayMs, limit: changesMax, stepMs: fineStepMs };
  return curveOf(await history.read(question, curvesOwner), nowMs);
}

function curveOf({ from, before, changes, omitted }: HistoryDocument, nowMs: number): KnownCurve {
  // Start after the last gap in the archive, since earlier values do not connect to later ones.
  const gap = changes.findLastIndex(({ operation }) => operation === "unknown");
  const whole = changes.slice(Math.max(gap, 0)).map(({ at, value }) => ({ atMs: Date.parse(at), value }));
  const isCut = gap >= 0 || omitted > 0;
  const sinceMs = Math.max(nowMs - dayMs, Date.parse(from), isCut ? (whole[0]?.atMs ?? 0) : 0);
  const curve = new Curve();
  let value = isCut ? null : before;
  let next = 0;
  for (let endMs = stepEnd(sinceMs); endMs < nowMs + fineStepMs; endMs += fineStepMs) {
    for (let change = whole[next]; change !== undefined && change.atMs < endMs; change = whole[++next]) {
      value = change.value;
    }
    // There is nothing to draw while the key did not exist, or held text.
    if (value !== null && /^-?\d+$/.test(value)) curve.add(Math.min(endMs - 1, nowMs), [[Number(value), 1]]);
  }
  return { curve, sinceMs };
}

const stepEnd = (atMs: number): number => (Math.floor(atMs / fineStepMs) + 1) * fineStepMs;
