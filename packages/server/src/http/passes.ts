/** The routes that decide under a customer's plan: they admit a request, and take the reports of its pass. */
import { createHash, randomUUID } from "node:crypto";
import { decisionHeaders, decisionStatus, type Frozen, QuipuError } from "@quipu/core";
import { machinesOf, type RequestHandler, submit } from "@quipu/shard";
import { type Attribute, type Demand, planLimits } from "@quipu/state";
import { z } from "zod";
import { onceOf, parseIdempotencyKey } from "../common/idempotency-key.ts";
import { decisionOf, type NodeDecision } from "../plans/decisions.ts";
import { defaultLifetimeMs } from "../resp/commands/passes.ts";
import { encodeText } from "./counter-commands.ts";
import { customerKey, customerParameters, decimalOf, limitRowOf, limitSchema, refusalVerdict } from "./plan-schemas.ts";
import { type Call, databaseQuery, int64Text, namedObject, type Route, route } from "./route.ts";

const { amountMax, metersMax, idBytesMax, lifetimeMaxMs } = planLimits;

/** JSON numbers are exact in the range of plans, so they are accepted beside decimal strings. */
function wholeNumber(min: number, max: number): z.ZodType<number | string> {
  const error = `expected a whole number from ${min} to ${max}`;
  const text = z.string().regex(/^(0|[1-9]\d*)$/, { error, abort: true });
  return z
    .union([z.int({ error }), text], { error })
    .refine((given) => Number(given) >= min && Number(given) <= max, { error });
}

function byName<Value>(value: z.ZodType<Value>, description: string, example: Readonly<Record<string, Value>>) {
  return z
    .record(z.string(), value)
    .refine((values) => Object.keys(values).length <= metersMax, `expected at most ${metersMax} names`)
    .optional()
    .meta({ description, examples: [example] });
}

const amount = wholeNumber(0, amountMax);

const passId = z.string().min(1).max(idBytesMax);

const forMs = wholeNumber(1, lifetimeMaxMs)
  .optional()
  .describe("The time without a report after which the pass lapses, in milliseconds. Default: a minute");

const admitBody = z.strictObject({
  id: passId
    .optional()
    .describe("The ID of the pass, unique for this customer, which makes retries safe. Default: the Idempotency-Key"),
  use: byName(amount, "Known amounts by meter, which are booked at once", { requests: 1 }),
  estimate: byName(amount, "Estimates by meter, which are held until the pass ends", { tokens: 4000 }),
  per: byName(z.string(), "The attributes that limits with per need", { key: "k1" }),
  forMs,
});

const finishBody = z.strictObject({
  total: byName(amount, "The usage of the pass so far by meter, besides use", { tokens: 1200 }),
  atMs: wholeNumber(0, Number.MAX_SAFE_INTEGER)
    .optional()
    .describe("When you first sent the ID, in Unix milliseconds. With it, usage is booked even if it was not admitted"),
  use: admitBody.shape.use.describe("With atMs: as in the admission"),
  per: admitBody.shape.per.describe("With atMs: as in the admission"),
});

const reportBody = finishBody.extend({
  estimate: byName(amount, "The totals that the pass should be allowed, by meter", { tokens: 8000 }),
  forMs,
});

const decisionReply = namedObject("Decision", {
  allowed: z.boolean().describe("In the response to a report, false means that the estimate has not grown"),
  verdict: z
    .enum(["ALLOWED", ...refusalVerdict.options])
    .describe("WAIT: a retry can succeed. PAY: it needs credit. NEVER: it exceeds a limit's size"),
  plan: z.string().nullable(),
  id: z.string().nullable().describe("The ID of the pass; null if the request was refused or has none"),
  isOpen: z.boolean().describe("True if you must finish or cancel the pass"),
  retryAfterMs: int64Text.nullable().describe("Set for WAIT"),
  limits: z.array(limitSchema),
});

type Decision = Frozen<z.infer<typeof decisionReply>>;

const headerWith = (description: string) =>
  z.object({ "idempotency-key": z.string().optional().describe(description) });

type Amounts = Readonly<Record<string, number | string>> | undefined;

function demandsOf(known: Amounts, estimate: Amounts, used?: Amounts): readonly Demand[] {
  // A meter may be named `constructor`.
  const of = (amounts: Amounts, name: string): number | null =>
    amounts !== undefined && Object.hasOwn(amounts, name) ? Number(amounts[name]) : null;
  const names = Object.keys({ ...known, ...estimate, ...used });
  if (names.length > metersMax)
    throw new QuipuError("INVALID_ARGUMENT", `a request can name at most ${metersMax} meters`);
  return names.map((name) => ({
    name: encodeText(name),
    known: of(known, name),
    estimate: of(estimate, name),
    used: of(used, name),
  }));
}

function attributesOf(per: Readonly<Record<string, string>> = {}): readonly Attribute[] {
  return Object.entries(per).map(([name, value]) => ({ name: encodeText(name), value: encodeText(value) }));
}

function replyOf({ verdict, plan, isOpen, retryAfterMs, limits }: NodeDecision, id: string | null): Decision {
  return {
    allowed: verdict === "ALLOWED",
    verdict: verdict as Decision["verdict"],
    plan,
    id,
    isOpen,
    retryAfterMs: decimalOf(retryAfterMs),
    limits: limits.map(limitRowOf),
  };
}

/** Returns the id of the pass that an idempotency key stands for. A key may be longer than an id. */
function passOfKey(header: string): { readonly id: string; readonly bornAtMs: number | null } {
  const key = parseIdempotencyKey(header);
  const id = key.length <= idBytesMax ? key : createHash("sha256").update(key).digest("base64url");
  return { id, bornAtMs: onceOf(key).bornAtMs };
}

/** True unless this node knows that no plan under the prefix has slots. An id costs memory for an hour. */
function mayTakeSlot(handler: RequestHandler, database: number, key: Uint8Array): boolean {
  const book = machinesOf(handler)[0]?.rules.inherited(database, key).book ?? null;
  return book === null || [...book.limits.values()].some(({ kind, isInUse }) => kind === "slots" && isInUse);
}

type InDatabase = z.infer<typeof databaseQuery>;

async function admit(
  call: Call<z.infer<typeof customerParameters>, InDatabase, z.infer<typeof admitBody> | null | undefined>,
): Promise<Decision> {
  const {
    params,
    query: { database },
    headers,
    handler,
    node,
    reply,
  } = call;
  const body = call.body ?? {};
  const key = customerKey(params);
  const meters = demandsOf(body.use, body.estimate);
  const header = headers["idempotency-key"];
  const given = body.id === undefined && header !== undefined ? passOfKey(header) : { id: body.id, bornAtMs: null };
  const needsId = (): boolean =>
    meters.some(({ estimate }) => estimate !== null) || mayTakeSlot(node.replica, database, key);
  const id = given.id ?? (needsId() ? randomUUID() : null);
  const { outcome } = await submit(handler, {
    type: "admit",
    database,
    key,
    meters,
    attributes: attributesOf(body.per),
    id: id === null ? null : encodeText(id),
    bornAtMs: given.bornAtMs,
    lifetimeMs: Number(body.forMs ?? defaultLifetimeMs),
  });
  const decision = decisionOf(outcome);
  void reply.status(decisionStatus(decision.verdict)).headers(decisionHeaders(decision));
  return replyOf(decision, decision.verdict === "ALLOWED" ? id : null);
}

const passParameters = customerParameters.extend({ id: passId.describe("The ID of the pass, percent-encoded") });

function reportRoute(
  verb: "report" | "finish" | "cancel",
  summary: string,
  schema: z.ZodType<z.infer<typeof reportBody>>,
): Route {
  return route({
    method: "POST",
    url: `/v1/plans/:prefix/customers/:customer/passes/:id(.+)::${verb}`,
    operationId: `${verb}Pass`,
    summary,
    params: passParameters,
    querystring: databaseQuery,
    headers: headerWith("Not needed, because this request is always safe to repeat"),
    body: schema.nullish(),
    reply: decisionReply,
    async handle({ params, query: { database }, body, handler }) {
      const { total, estimate, use, per, atMs, forMs: lifetimeMs = defaultLifetimeMs } = body ?? {};
      const operation = {
        type: "report",
        step: verb === "report" ? "renew" : verb,
        ...{ database, key: customerKey(params), id: encodeText(params.id) },
        ...{ meters: demandsOf(use, estimate, total), attributes: attributesOf(per) },
        ...{ bornAtMs: atMs === undefined ? null : Number(atMs), lifetimeMs: Number(lifetimeMs) },
      } as const;
      return replyOf(decisionOf((await submit(handler, operation)).outcome), params.id);
    },
  });
}

export const passRoutes: readonly Route[] = [
  route({
    method: "POST",
    url: "/v1/plans/:prefix/customers/:customer(.+)::admit",
    operationId: "admit",
    summary: "Admit a request under all limits of its customer's plan, or refuse it with 429 or 402",
    params: customerParameters,
    querystring: databaseQuery,
    headers: headerWith("Makes retries safe for an hour, by becoming the ID of the pass unless the body has one"),
    body: admitBody.nullish(),
    reply: decisionReply,
    otherReplies: { 402: decisionReply, 429: decisionReply },
    handle: admit,
  }),
  reportRoute("report", "Book a pass's usage so far, renew it, and optionally raise its estimate", reportBody),
  reportRoute("finish", "Book a pass's total usage, and release its slots and the rest of its estimates", finishBody),
  reportRoute("cancel", "Undo an admission for which no usage was reported", z.strictObject({})),
];
