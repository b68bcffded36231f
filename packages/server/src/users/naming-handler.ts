/** A door that gives its callers the name of a user, for the log (decision 0047). For callers that make one request, as over HTTP. */
import type { Caller, RequestHandler, HandlerRequest } from "@quipu/shard";
import { DelegatingHandler } from "../common/delegating-handler.ts";
import type { User } from "./rights.ts";

/** The door itself if the server has no users. */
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
