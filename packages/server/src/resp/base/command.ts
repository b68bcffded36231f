/**
 * The type of a row of the command table. A row has everything needed to run a command, to check it, and to describe it
 * to clients.
 */
import type { RespWriter } from "@quipu/protocol";
import type { CommandArguments } from "../../arguments/command-arguments.ts";
import type { PlanCommand } from "./plan.ts";

/** Flags with the names of COMMAND INFO. `no_multi`: not allowed inside MULTI. `no_auth`: allowed before AUTH. */
export type CommandFlag =
  | "readonly"
  | "write"
  | "denyoom"
  | "admin"
  | "noscript"
  | "loading"
  | "stale"
  | "fast"
  | "no_auth"
  | "no_multi"
  | "movablekeys"
  | "skip_slowlog"
  | "blocking"
  | "allow_busy"
  | "skip_monitor"
  | "pubsub"
  | "no_mandatory_keys";

/** Categories of Redis' access control lists that do not follow from the flags. */
export type CommandCategory =
  | "admin"
  | "keyspace"
  | "hash"
  | "string"
  | "connection"
  | "transaction"
  | "dangerous"
  | "quipu";

export type CommandGroup =
  | "connection"
  | "server"
  | "hash"
  | "string"
  | "generic"
  | "transactions"
  | "cluster"
  | "scripting"
  | "pubsub"
  | "quipu";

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
export interface CommandOf<Connection> {
  /** Lower case; a subcommand is `client|id`. */
  readonly name: string;
  /** A shorter name, which only Q.TRANSACTION and Q.BATCH know. */
  readonly shortName?: string;
  /** The command's arguments in the format of command-syntax.ts. */
  readonly syntax?: string;
  /** The number of words, including the name. A negative number is a minimum. */
  readonly arity: number;
  readonly flags: readonly CommandFlag[];
  /** First key, last key (negative: from the end), step between keys. */
  readonly keys?: readonly [first: number, last: number, step: number];
  /**
   * The command's use of its keys, in the terms of COMMAND INFO, such as `RW access update`. One text for all keys, or
   * one for each.
   */
  readonly keyUse?: readonly string[];
  /** Index of a number that says how many keys follow it. */
  readonly keyCountAt?: number;
  /** Indexes of the keys, if `keys` cannot describe them. */
  movableKeys?(args: CommandArguments): readonly number[];
  readonly group: CommandGroup;
  /** Replaces the categories that follow from the group. */
  readonly categories?: readonly CommandCategory[];
  readonly since: string;
  readonly summary: string;
  readonly complexity: string;
  readonly action: CommandAction<Connection>;
}

export function hasArity(entry: Pick<CommandOf<unknown>, "arity">, wordCount: number): boolean {
  return entry.arity >= 0 ? wordCount === entry.arity : wordCount >= -entry.arity;
}

export function hasFlag(entry: Pick<CommandOf<unknown>, "flags">, flag: CommandFlag): boolean {
  return entry.flags.includes(flag);
}

/** The indexes of the keys among the words of a command. */
export function keyIndexes(
  entry: Pick<CommandOf<unknown>, "keys" | "movableKeys">,
  args: CommandArguments,
): readonly number[] {
  if (entry.movableKeys !== undefined) return entry.movableKeys(args);
  if (entry.keys === undefined) return [];
  const [first, last, step] = entry.keys;
  const end = last < 0 ? args.length + last : last;
  const indexes: number[] = [];
  for (let index = first; index <= end; index += step) indexes.push(index);
  return indexes;
}
