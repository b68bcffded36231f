/** The routes that grant credit to a counter and take it back, and the form in which grants are listed. */
import type { OutcomeValue } from "@quipu/state";
import { z } from "zod";
import { fieldsOf, integerText, textOf } from "../common/outcome-values.ts";
import { commandRoute, counterName, optionWords } from "./counter-commands.ts";
import { int64Text, keyParameters, namedObject, type Route, timeText } from "./route.ts";

const id = z.string().min(1);

const grantBody = z.strictObject({
  id: id.meta({
    description: "A unique ID, such as the payment ID. Each ID grants credit once",
    examples: ["topup-7"],
  }),
  amount: int64Text.meta({ description: "Must be positive", examples: ["500"] }),
  startsAtMs: timeText.optional().describe("When the credit becomes spendable, in Unix milliseconds. Default: now"),
  expiresAtMs: timeText.optional().describe("When unused credit expires, in Unix milliseconds. Default: never"),
});

const grantedReply = namedObject("Granted", {
  key: z.string(),
  isNew: z.boolean().describe("False if the ID was already granted or revoked, so nothing was added"),
  value: int64Text,
});

const revokeBody = z.strictObject({
  id: id.meta({ description: "The grant ID. If the grant arrives later, it adds nothing", examples: ["topup-7"] }),
  chargeback: z.boolean().default(false).describe("Also reclaim spent credit, even below the minimum"),
});

const revokedReply = namedObject("Revoked", {
  key: z.string(),
  isNew: z.boolean().describe("False if this was already done. The amounts are totals in either case"),
  value: int64Text,
  amount: int64Text.describe("The sum of revoked, held, spent and expired; 0 if the grant has not arrived"),
  revoked: int64Text.describe("Unused credit that was revoked"),
  held: int64Text.describe("Credit that open holds can still spend"),
  spent: int64Text,
  expired: int64Text,
  charged: int64Text.describe("Spent credit reclaimed by a chargeback"),
});

export const grantSchema = namedObject("Grant", {
  id: z.string(),
  state: z
    .enum(["pending", "active", "expired", "revoked"])
    .describe("The last two states are listed only while credit is held"),
  startsAtMs: timeText.nullable().describe("null if it has started"),
  expiresAtMs: timeText.nullable().describe("null if it never expires"),
  amount: int64Text.describe("The sum of left, held, spent, expired and revoked"),
  left: int64Text,
  held: int64Text,
  spent: int64Text,
  expired: int64Text,
  revoked: int64Text,
});

type Grant = z.infer<typeof grantSchema>;

function amountsOf<Name extends string>(
  fields: Readonly<Partial<Record<NoInfer<Name>, OutcomeValue | undefined>>>,
  names: readonly Name[],
): Record<Name, string> {
  return Object.fromEntries(names.map((name) => [name, integerText(fields[name]) ?? "0"])) as Record<Name, string>;
}

export function listedGrant(item: OutcomeValue): Grant {
  const grant = fieldsOf("listedGrant", item);
  return {
    id: textOf(grant.id) ?? "",
    state: textOf(grant.state) as Grant["state"],
    startsAtMs: integerText(grant.startsAtMs),
    expiresAtMs: integerText(grant.expiresAtMs),
    ...amountsOf(grant, ["amount", "left", "held", "spent", "expired", "revoked"]),
  };
}

export const grantRoutes: readonly Route[] = [
  commandRoute({
    url: "/v1/counters/:key(.+)::grant",
    operationId: "grantCredit",
    summary: "Add credit once per ID, with an optional start and expiry",
    params: keyParameters,
    body: grantBody,
    reply: grantedReply,
    words: ({ params, query, body }) => [
      ...["Q.GRANT", counterName(query.database, params.key).key, body.id, body.amount],
      ...optionWords({ STARTS: body.startsAtMs, EXPIRES: body.expiresAtMs }),
    ],
    answer({ outcome }, { params: { key } }) {
      const { isNew, value } = fieldsOf("grant", outcome);
      return { key, isNew: integerText(isNew) === "1", value: integerText(value) ?? "0" };
    },
  }),
  commandRoute({
    url: "/v1/counters/:key(.+)::revoke",
    operationId: "revokeGrant",
    summary: "Revoke a grant's unused credit once; a chargeback also reclaims spent credit",
    params: keyParameters,
    body: revokeBody,
    reply: revokedReply,
    words: ({ params, query, body }) => [
      ...["Q.REVOKE", counterName(query.database, params.key).key, body.id],
      ...(body.chargeback ? ["CHARGEBACK"] : []),
    ],
    answer({ outcome }, { params: { key } }) {
      const result = fieldsOf("revoke", outcome);
      const amounts = amountsOf(result, ["value", "amount", "revoked", "held", "spent", "expired", "charged"]);
      return { key, isNew: integerText(result.isNew) === "1", ...amounts };
    },
  }),
];
