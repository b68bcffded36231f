/**
 * The type of a row of the command table. A row has everything needed to run a command, to check it, and to describe it
 * to clients.
 */
import type { RespWriter } from "@quipu/protocol";
import type { CommandArguments, CommandDescription } from "@quipu/state/redis";
import type { PlanCommand } from "./plan.ts";

export type CommandAction<Connection> =
  /**
   * One operation of the state machine. `plan` has no side effects: it is called again if the command had to wait, and
   * later for a command in MULTI.
   */
  | { readonly type: "state"; plan: PlanCommand }
  /** The connection itself replies. */
  | {
      readonly type: "local";
      /**
       * True if all earlier commands must have their replies first. HELLO, for example, changes how replies are
       * written.
       */
      readonly isBarrier?: boolean;
      run(connection: Connection, args: CommandArguments, reply: RespWriter): void;
    }
  /** The command decides itself what to submit. */
  | {
      readonly type: "flow";
      /** True if the command runs at once inside MULTI, instead of being queued. */
      readonly isImmediate?: boolean;
      mustWait?(connection: Connection, args: CommandArguments): boolean;
      run(connection: Connection, args: CommandArguments): void;
    }
  | {
      readonly type: "container";
      readonly subcommands: readonly CommandOf<Connection>[];
      /** The reply to the command without a subcommand (COMMAND). Most containers need a subcommand. */
      run?(reply: RespWriter): void;
    };

/** A row of the command table. `Connection` is the command's view of its connection. */
export interface CommandOf<Connection> extends CommandDescription {
  readonly action: CommandAction<Connection>;
}
