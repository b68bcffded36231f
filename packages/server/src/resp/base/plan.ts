/** The context in which a connection plans a command and writes its reply. */
import type { QuipuError } from "@quipu/core";
import type { RespWriter } from "@quipu/protocol";
import type { OutcomeValue } from "@quipu/state";
import type { CommandArguments, Plan, PlanContext } from "@quipu/state/redis";
import type { ConnectionScripts } from "./connection-scripts.ts";
import { failureText } from "./refusal.ts";

/** Writes a reply for which a format number is not enough. */
export interface ReplyContext {
  write(reply: RespWriter, outcome: OutcomeValue): void;
  /** Handles a command that the state machine did not answer. By default, the reply is the error. */
  fail?(reply: RespWriter, error: QuipuError): void;
}

/** Writes the reply to a command that the state machine did not answer. */
export function writeFailure(reply: RespWriter, error: QuipuError, context: ReplyContext | undefined): void {
  if (context?.fail === undefined) reply.error(failureText(error));
  else context.fail(reply, error);
}

/**
 * Makes the plan for a command. Has no side effects, except on `scripts`; it may be called again for the same command.
 */
export type PlanCommand = (args: CommandArguments, context: ConnectionContext) => Plan<RespWriter>;

/** The context for commands about the server and its scripts. */
export interface ConnectionContext extends PlanContext {
  readonly isFlushAllowed: boolean;
  /** Absent where no command can be a script. */
  readonly scripts?: ConnectionScripts;
}

/** The context for the next command of a connection. */
export function planContextOf({
  client,
  server,
  scripts,
}: {
  readonly client: Pick<PlanContext, "database">;
  readonly server: Omit<ConnectionContext, "database" | "scripts">;
  readonly scripts: ConnectionScripts;
}): ConnectionContext {
  const { random, isFlushAllowed, subscribers } = server;
  return { database: client.database, random, isFlushAllowed, subscribers, scripts };
}
