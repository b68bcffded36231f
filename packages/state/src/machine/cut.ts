/**
 * Cuts the log at one moment in log time, for restores (docs/design/backup.md#backups). Log time can also advance
 * within a record, because a cross-shard transaction carries the time of another shard.
 */
import { type ByteReader, DecodeError, unlessMalformed } from "@quipu/core";
import type { MergeCommand } from "@quipu/tables/common/merge-command";
import { readRecordId } from "@quipu/tables/common/record-header";
import { readCommand } from "../record/codec.ts";
import { type Command, operationsOf } from "../record/command.ts";
import { opcodes } from "../record/opcodes.ts";
import { commandsOf } from "../record/record.ts";
import type { FinishCommand } from "../record/step-commands.ts";

const bringingTime: readonly unknown[] = [opcodes.decide, opcodes.preCommit, opcodes.finish, opcodes.merge];

/**
 * Returns the log time that the next command carries, or 0 if it has none or cannot be read. Does not move the reader.
 */
export function timeBroughtBy(reader: ByteReader): number {
  const { source, position, end } = reader;
  const opcode = source[position];
  if (!bringingTime.includes(opcode)) return 0;
  try {
    const step = readCommand(reader);
    if (step.type === "merge") return step.step.type === "import" ? step.step.timeMs : 0;
    if (step.type === "decide") return step.preparedAtMs;
    return (step.type === "finish" || step.type === "preCommit") && step.commit ? step.decidedAtMs : 0;
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    return 0;
  } finally {
    reader.reset(source, position, end);
  }
}

/** The facts that a restore needs about a record after the cut. */
export interface BehindCut {
  /**
   * Commands that finish transactions whose decision is before the cut. The primary shard may have forgotten the
   * decision by the time of the cut, so without them half of the transaction would be missing.
   */
  readonly finishes: readonly FinishCommand[];
  /** True if the record adopts a list of rules with ONLYUP. */
  readonly bringsOnlyUp: boolean;
}

export function readBehindCut(record: Uint8Array, cutMs: number): BehindCut {
  const commands = readableCommandsOf(record);
  const finishes = commands.filter(
    (command): command is FinishCommand => command.type === "finish" && command.commit && command.decidedAtMs <= cutMs,
  );
  return { finishes, bringsOnlyUp: commands.some(hasOnlyUpRule) };
}

/** True if the record has a command that splits its shard. */
export function hasSplit(record: Uint8Array): boolean {
  return readableCommandsOf(record).some(({ type }) => type === "split");
}

/** Returns the step of a merge that the record has, if any. Such a step is alone in its record. */
export function mergeIn(record: Uint8Array): MergeCommand | undefined {
  const [command] = readRecordId(record)?.commandCount === 1 ? readableCommandsOf(record) : [];
  return command?.type === "merge" ? command : undefined;
}

function hasOnlyUpRule(command: Command): boolean {
  return operationsOf(command).some(
    (operation) => operation.type === "adoptRules" && operation.list.rules.some(({ onlyUp }) => onlyUp === true),
  );
}

/** Returns the commands of a record, or none if they do not decode. */
export function readableCommandsOf(record: Uint8Array): readonly Command[] {
  return unlessMalformed(() => commandsOf(record)) ?? [];
}
