/**
 * The routes of a service that resells tokens, with Quipu as its only database (docs/guides/plans.md). It authenticates
 * nobody: a real service checks the signature of each webhook, and looks up the customer of each API key.
 */
import { readFileSync } from "node:fs";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import { json, text } from "node:stream/consumers";
import { type CustomerSettings, type Plans, type PlansFile, QuipuError } from "quipudb-client";
import { parse } from "yaml";
import { complete } from "./api.ts";
import type { Model } from "./call.ts";

/**
 * A message of the payment provider. Each may come several times, and payments in any order. Of a customer's updates the
 * last one wins, so a real service reads the current subscription from its provider.
 */
export type PaymentEvent = { readonly customer: string } & (
  | { readonly type: "customer.updated"; readonly settings: CustomerSettings }
  | { readonly type: "payment.succeeded"; readonly payment: string; readonly tokens: number }
  | { readonly type: "payment.refunded" | "payment.disputed"; readonly payment: string }
);

/** Applies the plans, which only an admin may do, and returns a server that is not yet listening. */
export async function resellerServer(api: Plans, model: Model): Promise<Server> {
  await api.apply(parse(readFileSync(new URL("../../src/reseller/plans.yaml", import.meta.url), "utf8")) as PlansFile);

  async function route(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const line = `${request.method} ${request.url}`;
    const [, customer, key] = /^POST \/completions\/([\w-]+)\/([\w-]+)$/.exec(line) ?? [];
    const invoices = /^GET \/invoices(?:\/([\w-]+))?$/.exec(line);
    if (customer !== undefined && key !== undefined) {
      await complete(api, { customer, key, answer: model(await text(request)) }, response);
    } else if (line === "POST /webhook") {
      await handleEvent(api, (await json(request)) as PaymentEvent);
      response.writeHead(204).end();
    } else if (invoices !== null) {
      const [, period] = invoices;
      response.end(await api.usageCsv(period === undefined ? {} : { period }));
    } else response.writeHead(404).end();
  }
  return createServer((request, response) => {
    route(request, response).catch((error: unknown) => {
      // A stream that has begun is cut off, so that it does not look complete.
      if (response.headersSent) response.destroy();
      else response.writeHead(statusOf(error)).end(`${String(error)}\n`);
    });
  });
}

function handleEvent(api: Plans, event: PaymentEvent): Promise<unknown> {
  const customer = api.customer(event.customer);
  switch (event.type) {
    case "customer.updated":
      return customer.set(event.settings);
    case "payment.succeeded":
      return customer.grant(event.payment, event.tokens);
    case "payment.refunded":
    case "payment.disputed":
      // If the payment has not arrived yet, it will add nothing.
      return customer.revoke(event.payment, { chargeback: event.type === "payment.disputed" });
  }
}

/** After a 503, the payment provider sends its message again. */
function statusOf(error: unknown): number {
  if (!(error instanceof QuipuError)) return error instanceof SyntaxError ? 400 : 500;
  return error.code === "INVALID_ARGUMENT" ? 400 : 503;
}
