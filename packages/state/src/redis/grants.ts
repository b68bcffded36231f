/** The command for credit that expires: `Q.GRANT credit:42 topup-7 500 EXPIRES 2027-03-01`. */
import { stringOfBytes } from "@quipu/core";
import { grantLimits } from "@quipu/tables/common/limits";
import { dateOf, dayNumber } from "@quipu/tables/rules/window";
import { type CommandArguments, int64At, keyAt, keywordAt, Refusal, syntaxError } from "./arguments.ts";
import { formatInteger } from "./reply-format.ts";
import { type OperationCommand, operationRows, type Plan, type PlanContext } from "./rows.ts";

const { idBytesMax, keyBytesMax } = grantLimits;

function planGrant(args: CommandArguments, { database }: PlanContext): Plan {
  const [key, id, amount] = [keyAt(args, 1), args[2] as Uint8Array, int64At(args, 3)];
  if (key.length > keyBytesMax)
    throw new Refusal(`ERR the key of a counter with grants has at most ${keyBytesMax} bytes`);
  if (id.length === 0 || id.length > idBytesMax)
    throw new Refusal(`ERR the id of a grant has 1 to ${idBytesMax} bytes`);
  if (typeof amount !== "number" || amount <= 0) {
    throw new Refusal(`ERR the amount of a grant is between 1 and ${Number.MAX_SAFE_INTEGER}`);
  }
  if (args.length !== 4 && (args.length !== 6 || keywordAt(args, 4) !== "EXPIRES")) throw syntaxError();
  const endsAtMs = args[5] === undefined ? null : parseTime(stringOfBytes(args[5].subarray(0, 64)));
  if (endsAtMs === undefined) {
    throw new Refusal(
      "ERR EXPIRES takes Unix time in milliseconds, or a time such as 2027-03-01T12:00:00Z or 2027-03-01",
    );
  }
  return { operation: { type: "grant", database, key, id, amount, endsAtMs }, format: formatInteger };
}

/** RFC 3339, with optional seconds. A date alone is its first moment in UTC. */
const timePattern =
  /^(\d{4})-(0[1-9]|1[0-2])-(\d\d)(?:T([01]\d|2[0-3]):([0-5]\d)(?::([0-5]\d(?:\.\d+)?))?(?:Z|([+-])(\d\d):([0-5]\d)))?$/;

/** Returns Unix time in ms, or undefined if the text is no time. */
function parseTime(text: string): number | undefined {
  if (/^\d{1,15}$/.test(text)) return Number(text);
  const match = timePattern.exec(text);
  if (match === null) return undefined;
  const part = (at: number): number => Number(match[at] ?? 0);
  const day = dayNumber(part(1), part(2) - 1, part(3));
  if (dateOf(day).day !== part(3)) return undefined;
  const offsetMinutes = (match[7] === "-" ? -1 : 1) * (60 * part(8) + part(9));
  return Math.max(0, ((day * 24 + part(4)) * 60 + part(5) - offsetMinutes) * 60_000 + Math.round(part(6) * 1_000));
}

export const grantCommands: readonly OperationCommand[] = operationRows("quipu", [
  {
    name: "q.grant",
    syntax: "key id amount [EXPIRES time]",
    flags: ["write", "denyoom"],
    since: "0.1.0",
    summary: "Add credit to a counter, once for each id; what is left of it goes at its end",
    complexity: "O(N) where N is the number of grants of the counter",
    plan: planGrant,
  },
]);
