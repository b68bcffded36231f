/**
 * A request handler that scopes idempotency keys, sessions and loaded scripts to its user, so that no other user can
 * reach them (docs/design/security.md#user-isolation).
 */
import type { Caller, RequestHandler, HandlerRequest } from "@quipu/shard";
import { type Operation, operationsOf, ownedId } from "@quipu/state";
import { DelegatingHandler } from "../common/delegating-handler.ts";
import type { User } from "./rights.ts";
import { withOperations } from "./rule-guard-handler.ts";

/** Wraps a handler for a user. For the user admin, and on a server without users, it returns the handler itself. */
export function ownerHandler(handler: RequestHandler, { owner }: User): RequestHandler {
  return owner === undefined ? handler : new OwnerHandler(handler, owner);
}

function isLoad(operation: Operation): operation is Extract<Operation, { readonly type: "loadScript" }> {
  return operation.type === "loadScript" && operation.script !== null;
}

class OwnerHandler extends DelegatingHandler {
  readonly #owner: string;

  constructor(handler: RequestHandler, owner: string) {
    super(handler);
    this.#owner = owner;
  }

  override submit(caller: Caller, tag: number, request: HandlerRequest): void {
    super.submit(caller, tag, this.#owned(request));
  }

  #owned(request: HandlerRequest): HandlerRequest {
    const owner = this.#owner;
    if (request.type === "onceAdd") {
      const { id, retentionMs, bornAtMs, add } = request;
      const bytes = ownedId(owner, id.bytes.subarray(id.start, id.end));
      return { type: "onceAdd", id: { bytes, start: 0, end: bytes.length }, retentionMs, bornAtMs, add };
    }
    if (request.type !== "write") return request;
    const { command } = operationsOf(request.command).some(isLoad)
      ? withOperations(request, (each) => (isLoad(each) ? { ...each, owner } : each))
      : request;
    if (command.type === "once") return { type: "write", command: { ...command, id: ownedId(owner, command.id) } };
    if (command.type !== "session") return { type: "write", command };
    return { type: "write", command: { ...command, session: ownedId(owner, command.session) } };
  }
}
