/** Describes an exception while a record is applied. A bug or a damaged file has left a state that must not be used. */
import { hasCode, type Lsn, messageOf } from "@quipu/core";
import { shownKey } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import type { CommandId } from "@quipu/tables/common/resumed";
import { eachKey } from "../operations/operations.ts";
import { type Command, isSlotChange, operationsOf } from "../record/command.ts";
import { isStep } from "../record/step-commands.ts";

/** The most operation types that the description of one command lists. */
const kindsShownMax = 5;
const keyBytesShownMax = 100;

/** The work that failed: a command, or a description of the machine's own work. */
export type FailedWork = FailedCommand | string;

interface FailedCommand {
  readonly commandId: CommandId;
  readonly command: Command;
  /** True if it has failed although it is voided. */
  readonly isVoided: boolean;
  /** For a step: a key that its transaction has reserved on this shard. */
  readonly reserved: KeyName | undefined;
}

/**
 * The error for an exception while a record is applied. It names the failed command, so that an operator can void it.
 */
export class ApplyFailure extends Error {
  override readonly name = "ApplyFailure";
  /** The record that was being applied. */
  readonly position: Lsn;
  /**
   * The id of the command, if it can be voided. A command that waited for a transaction is from an earlier record.
   * Undefined for splits, merges and expiries, because other shards or later commands rely on them.
   */
  readonly commandId: CommandId | undefined;
  /** A description of the failed work that contains no keys: "command 12/3 (once: add)". */
  readonly what: string;
  /** The beginning of the command's first key, for admins only. */
  readonly key: Uint8Array | undefined;
  /** The file and the offset, if the cause is a damaged file and not a bug. */
  readonly damage: string | undefined;

  constructor(position: Lsn, work: FailedWork, cause: unknown) {
    const what = typeof work === "string" ? work : `command ${commandIdText(work.commandId)} (${kindOf(work.command)})`;
    super(`${what} failed at position ${position}: ${messageOf(cause)}`, {
      cause,
    });
    this.position = position;
    this.what = what;
    this.damage = hasCode(cause, "STORE_CORRUPT") ? cause.message : undefined;
    const isVoidable = typeof work !== "string" && !work.isVoided && !isSlotChange(work.command);
    this.commandId = isVoidable ? work.commandId : undefined;
    this.key = typeof work === "string" ? undefined : firstKeyOf(work);
  }
}

/** Formats an id as "12/3": the LSN of the command's record, and its index in that record. */
export function commandIdText({ lsn, command }: CommandId): string {
  return `${lsn}/${command}`;
}

function kindOf(command: Command): string {
  const kinds = [...new Set(operationsOf(command).map(({ type }) => type))].slice(0, kindsShownMax).join(", ");
  const outer = isStep(command) ? `step "${command.type}" of a transaction` : command.type;
  return kinds === "" || kinds === outer ? outer : `${outer}: ${kinds}`;
}

function firstKeyOf({ command, reserved }: FailedCommand): Uint8Array | undefined {
  let first = reserved && shownKey(reserved);
  for (const operation of operationsOf(command)) {
    eachKey(operation, (database, key) => void (first ??= shownKey({ database, key })));
  }
  return first?.slice(0, keyBytesShownMax);
}
