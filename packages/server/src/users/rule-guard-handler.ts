/**
 * A door for users that are no admins: they cannot lift the rules that admins have set. Their `Q.BOUND` may only narrow what
 * the rule of a counter allows, inside transactions, batches and idempotent requests, too. The state machine checks it, because rules change.
 */
import type { Caller, HandlerRequest } from "@quipu/shard";
import { type Command, isStep, type OnceCommand, type Operation, operationsOf } from "@quipu/state";
import { DelegatingHandler } from "../common/delegating-handler.ts";

export class RuleGuardHandler extends DelegatingHandler {
  override submit(caller: Caller, tag: number, request: HandlerRequest): void {
    super.submit(caller, tag, withinRules(request));
  }
}

/** The same request, whose bounds may not go past the rules. */
function withinRules(request: HandlerRequest): HandlerRequest {
  if (request.type !== "write" || !operationsOf(request.command).some(({ type }) => type === "bound")) return request;
  return withOperations(request, (each) => (each.type === "bound" ? { ...each, withinRule: true } : each));
}

/** The same request with other operations, wherever they are in its command. */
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
