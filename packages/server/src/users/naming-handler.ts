/**
 * A request handler that sets the user's name on each caller, so that it is recorded in the log
 * (docs/design/backup.md#history). It is for callers that make only one request, as over HTTP.
 */
import type { Caller, RequestHandler, HandlerRequest } from "@quipu/shard";
import { DelegatingHandler } from "../common/delegating-handler.ts";
import type { User } from "./rights.ts";

/** Wraps a handler for a user. If the server has no users, it returns the handler itself. */
export function namingHandler(handler: RequestHandler, { sender }: User): RequestHandler {
  return sender === undefined ? handler : new NamingHandler(handler, sender);
}

class NamingHandler extends DelegatingHandler {
  readonly #name: string;

  constructor(handler: RequestHandler, name: string) {
    super(handler);
    this.#name = name;
  }

  override submit(caller: Caller, tag: number, request: HandlerRequest): void {
    caller.user = this.#name;
    super.submit(caller, tag, request);
  }
}
