/**
 * A request handler that keeps users other than admins from lifting the rules. Their `Q.BOUND` may only narrow what a
 * counter's rule allows, even inside transactions, batches and idempotent requests. The state machine does the check,
 * because rules can change.
 */
import type { Caller, HandlerRequest } from "@quipu/shard";
import { type Command, isStep, type OnceCommand, type Operation, operationsOf } from "@quipu/state";
import { DelegatingHandler } from "../common/delegating-handler.ts";

export class RuleGuardHandler extends DelegatingHandler {
  override submit(caller: Caller, tag: number, request: HandlerRequest): void {
    super.submit(caller, tag, withinRules(request));
  }
}

/** Marks all `bound` operations of a request, so that they may not exceed the rules. */
function withinRules(request: HandlerRequest): HandlerRequest {
  if (request.type !== "write" || !operationsOf(request.command).some(({ type }) => type === "bound")) return request;
  return withOperations(request, (each) => (each.type === "bound" ? { ...each, withinRule: true } : each));
}

/** Returns the request with `change` applied to each operation, wherever it is nested in the command. */
export function withOperations(request: WriteRequest, change: (operation: Operation) => Operation): WriteRequest {
  const changed = (command: Command): Command => {
    if (command.type === "once") {
      return { ...command, command: changed(command.command) as OnceCommand["command"] };
    }
    if ("operations" in command) return { ...command, operations: command.operations.map(change) };
    return isStep(command) || command.type === "split" ? command : change(command);
  };
  return { ...request, command: changed(request.command) };
}

type WriteRequest = Extract<HandlerRequest, { readonly type: "write" }>;
