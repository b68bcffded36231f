/** Plans: the operation for a command, and how to reply. */
import type { QuipuError, Random } from "@quipu/core";
import type { RespWriter } from "@quipu/protocol";
import type { Operation, OutcomeValue } from "@quipu/state";
import type { CommandArguments } from "../../arguments/command-arguments.ts";
import type { ConnectionScripts } from "./connection-scripts.ts";
import type { ReplyFormat } from "./reply-format.ts";

/** An operation of the state machine, and the format of the reply. */
export interface Plan {
  readonly operation: Operation;
  readonly format: ReplyFormat;
  /** Set with {@link formatByContext}: writes the reply, unless the outcome is an error. */
  readonly show?: (reply: RespWriter, outcome: OutcomeValue) => void;
}

/** Writes a reply for which a format number is not enough. */
export interface ReplyContext {
  write(reply: RespWriter, outcome: OutcomeValue): void;
  fail(reply: RespWriter, error: QuipuError): void;
}

/**
 * Makes the plan for a command. Has no side effects, except on `scripts`; it may be called again for the same command.
 */
export type PlanCommand = (args: CommandArguments, context: PlanContext) => Plan;

/** The context that a plan can use in addition to the command's arguments. */
export interface PlanContext {
  readonly database: number;
  readonly random: Random;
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
  readonly server: Omit<PlanContext, "database" | "scripts">;
  readonly scripts: ConnectionScripts;
}): PlanContext {
  return { database: client.database, random: server.random, isFlushAllowed: server.isFlushAllowed, scripts };
}
