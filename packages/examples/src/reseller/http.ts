/**
 * The reseller over HTTP. It authenticates nobody: a real service checks the signature of each webhook, and looks up the
 * customer of each API key.
 */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import { json, text } from "node:stream/consumers";
import { type Client, QuipuError } from "quipudb-client";
import { type Caller, type Chunk, complete, handleEvent, type PaymentEvent, writeInvoices } from "./reseller.ts";

/** Answers a prompt, piece by piece. */
export type Model = (prompt: string) => AsyncIterable<Chunk>;

export function resellerServer(quipu: Client, model: Model): Server {
  async function route(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { pathname, searchParams } = new URL(request.url ?? "/", "http://localhost");
    const line = `${request.method} ${pathname}`;
    const [, customer, apiKey] = /^POST \/completions\/([\w-]+)\/([\w-]+)$/.exec(line) ?? [];
    if (customer !== undefined && apiKey !== undefined) {
      await stream(quipu, { customer, apiKey }, model(await text(request)), response);
    } else if (line === "POST /webhook") {
      await handleEvent(quipu, (await json(request)) as PaymentEvent);
      response.writeHead(204).end();
    } else if (line === "GET /invoices") {
      const timeOf = (name: string): number => Date.parse(searchParams.get(name) ?? "");
      response.end(lineOf(await writeInvoices(quipu, { afterMs: timeOf("after"), untilMs: timeOf("until") })));
    } else response.writeHead(404).end();
  }
  return createServer((request, response) => {
    route(request, response).catch((error: unknown) => {
      // A stream that has begun gets the error as its last line.
      if (!response.headersSent) response.writeHead(statusOf(error));
      response.end(lineOf({ error: error instanceof Error ? error.message : String(error) }));
    });
  });
}

async function stream(quipu: Client, caller: Caller, answer: AsyncIterable<Chunk>, out: ServerResponse): Promise<void> {
  for await (const chunk of complete(quipu, caller, answer)) {
    if (out.destroyed) break;
    out.write(lineOf(chunk));
  }
  out.end();
}

const lineOf = (value: object): string => `${JSON.stringify(value)}\n`;

/** After a 503, the payment provider sends its message again. */
function statusOf(error: unknown): number {
  if (!(error instanceof QuipuError)) return error instanceof SyntaxError ? 400 : 500;
  if (error.code === "OUT_OF_BOUNDS") return error.refusal?.key?.startsWith("credit:") === true ? 402 : 429;
  return error.code === "INVALID_ARGUMENT" ? 400 : 503;
}
