/** The commands for credit that has an id: `Q.GRANT credit:42 topup-7 500 EXPIRES 2027-03-01`. */
import { grantLimits } from "@quipu/tables/common/limits";
import { type CommandArguments, int64At, keyAt, keywordAt, Refusal, syntaxError } from "./arguments.ts";
import { formatInteger } from "./reply-format.ts";
import { type OperationCommand, operationRows, type Plan, type PlanContext } from "./rows.ts";
import { timesFrom } from "./times.ts";

const { idBytesMax, keyBytesMax } = grantLimits;

function grantAt(args: CommandArguments): { readonly key: Uint8Array; readonly id: Uint8Array } {
  const [key, id] = [keyAt(args, 1), args[2] as Uint8Array];
  if (key.length > keyBytesMax)
    throw new Refusal(`ERR the key of a counter with grants can be at most ${keyBytesMax} bytes`);
  if (id.length === 0 || id.length > idBytesMax) throw new Refusal(`ERR the grant id must be 1 to ${idBytesMax} bytes`);
  return { key, id };
}

function planGrant(args: CommandArguments, { database }: PlanContext): Plan {
  const [name, amount] = [grantAt(args), int64At(args, 3)];
  if (typeof amount !== "number" || amount <= 0) {
    throw new Refusal(`ERR the grant amount must be between 1 and ${Number.MAX_SAFE_INTEGER}`);
  }
  const { STARTS: startsAtMs, EXPIRES: expiresAtMs = null } = timesFrom(args, 4, ["STARTS", "EXPIRES"]);
  return { operation: { type: "grant", database, ...name, amount, expiresAtMs, startsAtMs }, format: formatInteger };
}

function planRevoke(args: CommandArguments, { database }: PlanContext): Plan {
  const isChargeback = args.length > 3;
  if (args.length > 4 || (isChargeback && keywordAt(args, 3) !== "CHARGEBACK")) throw syntaxError();
  return { operation: { type: "revoke", database, ...grantAt(args), isChargeback }, format: formatInteger };
}

export const grantCommands: readonly OperationCommand[] = operationRows("quipu", [
  {
    name: "q.grant",
    syntax: "key id amount [STARTS time] [EXPIRES time]",
    flags: ["write", "denyoom"],
    since: "1.0.0",
    summary: "Add credit once per ID; unused credit is removed at expiry",
    complexity: "O(N) where N is the number of grants of the counter",
    plan: planGrant,
  },
  {
    name: "q.revoke",
    syntax: "key id [CHARGEBACK]",
    flags: ["write"],
    since: "1.0.0",
    summary: "Revoke a grant's unused credit once; CHARGEBACK also reclaims spent credit",
    complexity: "O(N) where N is the number of grants of the counter",
    plan: planRevoke,
  },
]);
