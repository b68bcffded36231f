/**
 * A service that resells the tokens of a language model. Customers buy credit, and their plan limits what they use in a
 * month. Quipu is its only database (docs/guides/budgets.md):
 *
 *   credit:{acme}          the credit, with one grant for each payment
 *   use:{acme}             the tokens of each month, limited by the plan
 *   use:{acme}:key:anna    the part of them that one API key has used
 *   plan:{acme}            the version of the last change of plan
 */
import { type Amounts, type Client, isFailureOf, type UsageWindow, type WindowRange } from "quipudb-client";

/** The tokens for each month. */
const plans = { free: 10_000, pro: 50_000, scale: 100_000 } as const;

/** A message of the payment provider. It may come several times, and in any order. */
export type PaymentEvent = { readonly customer: string } & (
  | { readonly type: "customer.created"; readonly zone: string; readonly billingDay: string }
  | { readonly type: "plan.changed"; readonly plan: keyof typeof plans; readonly version: number }
  | { readonly type: "payment.succeeded"; readonly payment: string; readonly tokens: number }
  | { readonly type: "payment.refunded" | "payment.disputed"; readonly payment: string }
);

export interface Caller {
  readonly customer: string;
  readonly apiKey: string;
}

/** A piece of the model's answer. */
export interface Chunk {
  readonly text: string;
  readonly tokens: number;
}

export interface Invoice {
  readonly customer: string;
  readonly startMs: number;
  readonly endMs: number;
  readonly tokens: number;
  readonly tokensByApiKey: Readonly<Record<string, number>>;
}

export interface Invoices {
  readonly invoices: readonly Invoice[];
  /** The customers with a period that is not final, because it has not ended or a job of it still runs. Ask again later. */
  readonly waiting: readonly string[];
}

/** A stream reserves this many tokens at a time. If the process dies, the customer gets at most that many for free. */
const stepTokens = 100;
/** The time within which a stream must use a step. If the process dies, the reservation comes back after it. */
const stepMs = 600_000;

/** Sets the rules. Only an admin may do that, and doing it again changes nothing. */
export async function setUp(quipu: Client): Promise<void> {
  await quipu.setRule("credit:", { min: 0 });
  // Only the customer as a whole gets a limit of its own. For each of its API keys, the largest plan is enough.
  await quipu.setRule("use:", { max: plans.scale, every: "month", keep: 13 });
}

/** Applies a message. If this fails, let the provider send it again. */
export async function handleEvent(quipu: Client, event: PaymentEvent): Promise<void> {
  const { customer } = event;
  const credit = quipu.counter(`credit:{${customer}}`);
  switch (event.type) {
    case "customer.created":
      await quipu.customer(`use:{${customer}}`).setPeriod({ every: "month", zone: event.zone, from: event.billingDay });
      return await changePlan(quipu, customer, "free", 1);
    case "plan.changed":
      return await changePlan(quipu, customer, event.plan, event.version);
    case "payment.succeeded":
      return void (await credit.grant(event.payment, event.tokens));
    case "payment.refunded":
    case "payment.disputed":
      // If the payment has not arrived yet, it will add nothing.
      return void (await credit.revoke(event.payment, { chargeback: event.type === "payment.disputed" }));
  }
}

/** Changes only the limit. The period and what is used of it stay, so an upgrade does not give a month twice. */
async function changePlan(quipu: Client, customer: string, plan: keyof typeof plans, version: number): Promise<void> {
  try {
    await quipu.transaction((t) => {
      t.require(`plan:{${customer}}`, { atMost: version - 1 });
      return [t.set(`plan:{${customer}}`, version), t.setRule(`use:{${customer}}`, { max: plans[plan] })];
    });
  } catch (error) {
    // The customer has this version already, or a later one.
    if (!isFailureOf("transaction", error) || error.code !== "PRECONDITION_FAILED") throw error;
  }
}

/**
 * Passes on the model's answer, and charges for exactly what it has passed on, however the stream ends.
 * @throws QuipuError OUT_OF_BOUNDS, at the start or later: the credit or the plan has no room for another step
 */
export async function* complete(
  quipu: Client,
  { customer, apiKey }: Caller,
  answer: AsyncIterable<Chunk>,
): AsyncGenerator<Chunk, void, undefined> {
  const totals = (tokens: number): Amounts => ({
    [`credit:{${customer}}`]: -tokens,
    [`use:{${customer}}`]: tokens,
    [`use:{${customer}}:key:${apiKey}`]: tokens,
  });
  let [used, reserved] = [0, stepTokens];
  const hold = await quipu.hold(totals(reserved), { forMs: stepMs });
  try {
    for await (const chunk of answer) {
      if (used + chunk.tokens > reserved) {
        reserved = used + Math.max(chunk.tokens, stepTokens);
        await Promise.all([hold.settlePart(totals(used)), hold.grow(totals(reserved)), hold.extend(stepMs)]);
      }
      used += chunk.tokens;
      yield chunk;
    }
  } finally {
    await hold.settle(totals(used));
  }
}

/** Writes an invoice for each period that ends in `range`. An invoice never changes, so this can run any number of times. */
export async function writeInvoices(quipu: Client, range: WindowRange): Promise<Invoices> {
  const [invoices, waiting]: [Invoice[], string[]] = [[], []];
  for await (const { key, windows } of quipu.windows({ prefix: "use:", ...range })) {
    const customer = /^use:\{([^}]+)\}$/.exec(key)?.[1];
    if (customer === undefined) continue;
    const final = windows.filter(({ state }) => state === "final");
    if (final.length < windows.length) waiting.push(customer);
    // Each job holds the customer's total too. So once that is final, the windows of its API keys are.
    for (const window of final) invoices.push(await invoiceOf(quipu, customer, window));
  }
  return { invoices, waiting };
}

async function invoiceOf(quipu: Client, customer: string, { startMs, endMs, used }: UsageWindow): Promise<Invoice> {
  const prefix = `use:{${customer}}:key:`;
  const { keys } = await quipu.customer(`use:{${customer}}`).info({ afterMs: endMs - 1, untilMs: endMs });
  const lines = keys
    .filter(({ key }) => key.startsWith(prefix))
    .flatMap(({ key, windows }) => windows.map((window) => [key.slice(prefix.length), Number(window.used)] as const));
  return { customer, startMs, endMs, tokens: Number(used), tokensByApiKey: Object.fromEntries(lines) };
}
