/** Formats the history of a counter: as JSON, which is the same over HTTP and on the command line, and as a table. */
import type { FoundHistory } from "@quipu/backup";
import type { Frozen, Int64 } from "@quipu/core";
import { formatTable } from "@quipu/platform/terminal/table";
import type { ChangeCause, KeyChange } from "@quipu/state";
import { z } from "zod";
import { batchOfRequestId } from "../common/session-id.ts";

export type ListedChange = Frozen<z.infer<typeof listedChange>>;

export type HistoryDocument = Frozen<z.infer<typeof historyReply>>;

const text = z.string();
const value = text.nullable().describe("A decimal integer or any other string; null if the counter did not exist");
const time = text.describe("UTC");
const operation =
  'What the request did, such as "add"; "end": an expiry, or the end of a hold or a grant; "drain": the counter drained at its rate; "unknown": these changes are not in the archive';

const listedChange = z.object({
  at: time,
  change: text.nullable().describe('The amount of the change, such as "-3"; null if either value is not an integer'),
  value: value.describe("The value after the change"),
  held: text.describe("The part of this value that open holds have reserved"),
  operation: text.describe(operation),
  requests: z
    .number()
    .int()
    .describe("The number of identical requests from one user, without an idempotency key, that were applied together"),
  user: text.nullable().describe("The user who sent the request; null if there was none or it is unknown"),
  idempotencyKey: text.nullable(),
  session: z.object({ id: text, batch: z.number().int() }).nullable().describe("The SDK session"),
  transaction: text.nullable().describe("The transaction id, for a cross-shard transaction"),
  holds: z.array(z.object({ id: text, owner: text.nullable() })),
  grant: text.optional().describe("The id of the grant that was added or revoked"),
  pastWindow: z
    .object({ amount: text, endedAt: time })
    .optional()
    .describe("The amount was settled in the window that admitted its hold, and did not change the current window"),
  position: text.describe("The record's position in the shard's log"),
});

export const historyReply = z.object({
  key: text,
  field: text.optional().describe("The field, if the key is a hash"),
  database: z.number().int(),
  from: time.describe("Changes before this time are unknown"),
  until: time.describe("The last record in the archive"),
  before: value.describe("The value before the first change in the time range"),
  value: value.describe("The value at the end of the time range"),
  held: text,
  changes: z.array(listedChange).describe("Oldest first"),
  omitted: z.number().int().describe("The number of earlier changes in the time range that exceed the limit"),
});

export function historyDocument(
  name: { readonly text: string; readonly field?: string | undefined; readonly database: number },
  found: FoundHistory,
): HistoryDocument {
  const { fromMs, untilMs, before, value: last, held, changes, omitted } = found;
  return {
    key: name.text,
    ...(name.field === undefined ? {} : { field: name.field }),
    database: name.database,
    from: timeText(fromMs),
    until: timeText(untilMs),
    before: valueText(before),
    value: valueText(last),
    held: String(held),
    changes: changes.map(listed),
    omitted,
  };
}

function listed({ position, atMs, cause, requests, before, after, held }: KeyChange): ListedChange {
  const { type, user, request, transaction, holds, grant, past } = cause;
  const session = cause.session ?? (request === null ? null : batchOfRequestId(request));
  return {
    at: timeText(atMs),
    change: difference(before, after),
    value: valueText(after),
    held: String(held),
    operation: type,
    requests,
    user,
    idempotencyKey: request === null || session !== null ? null : bytesText(request),
    session: session === null ? null : { id: bytesText(session.session), batch: session.number },
    transaction,
    holds: holds.map(({ id, owner }) => ({ id: bytesText(id), owner: owner === null ? null : bytesText(owner) })),
    ...(grant && { grant: bytesText(grant) }),
    ...(past && { pastWindow: { amount: String(past.delta), endedAt: timeText(past.windowEndMs) } }),
    position: String(position),
  };
}

/** Returns the signed difference, or null if a value is not an integer. A missing counter counts as 0. */
function difference(before: KeyChange["before"], after: KeyChange["after"]): string | null {
  if (before instanceof Uint8Array || after instanceof Uint8Array) return null;
  const delta = BigInt(after ?? 0) - BigInt(before ?? 0);
  return delta > 0n ? `+${delta}` : String(delta);
}

function valueText(found: Int64 | Uint8Array | null): string | null {
  return found instanceof Uint8Array ? bytesText(found) : found === null ? null : String(found);
}

function bytesText(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString();
}

function timeText(ms: number): string {
  return new Date(ms).toISOString();
}

/** Formats a history as text: a headline such as "stock:7 is 12", and a line for each change. */
export function historyTable({
  key,
  field,
  until,
  before,
  value: last,
  held,
  changes,
  omitted,
}: HistoryDocument): string {
  const now = last === null ? "does not exist" : `is ${last}${held === "0" ? "" : `, of which ${held} are held`}`;
  const lines = [`${key}${field === undefined ? "" : ` ${field}`} ${now} (archived up to ${until}).`];
  if (changes.length === 0) return [...lines, "It did not change in this time range."].join("\n");
  if (omitted > 0) lines.push(`${omitted} earlier changes are not shown. Raise --limit to see more.`);
  else lines.push(`Before the first change, it ${before === null ? "did not exist" : `was ${before}`}.`);
  const columns = ["time", { right: "change" }, { right: "value" }, { right: "held" }, "by"];
  const rows = changes.map((each) => [each.at, each.change ?? "", each.value ?? "-", each.held, byText(each)]);
  return [...lines, "", formatTable(columns, rows)].join("\n");
}

const texts: Readonly<Partial<Record<string, string>>> = {
  end: "expired",
  drain: "drained",
  unknown: "not in the archive",
} satisfies Partial<Record<ChangeCause["type"], string>>;

function byText({
  operation,
  requests,
  user,
  idempotencyKey,
  session,
  transaction,
  holds,
  grant,
  pastWindow,
  change,
  value: after,
}: ListedChange): string {
  const ended = change === "0" ? "the hold" : holds.length > 0 ? "a grant and of the hold" : "a grant";
  return [
    operation === "end" && after !== null ? `end of ${ended}` : (texts[operation] ?? operation),
    ...(grant === undefined ? [] : [grant]),
    ...(pastWindow === undefined ? [] : [`${pastWindow.amount} for the window ending ${pastWindow.endedAt},`]),
    ...(requests > 1 ? [`in ${requests} requests`] : []),
    ...holds.map(({ id, owner }) => `${id}${owner === null ? "" : ` of ${owner}`}`),
    ...(idempotencyKey === null ? [] : [`request ${idempotencyKey}`]),
    // An id begins with times, and ends with random digits.
    ...(session === null ? [] : [`session ${session.id.slice(-8)} batch ${session.batch}`]),
    ...(transaction === null ? [] : [`transaction ${transaction}`]),
    ...(user === null ? [] : [`user ${user}`]),
  ].join(" ");
}
