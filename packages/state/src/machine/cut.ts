/**
 * The state at one moment in log time, for restores (decision 0045). Log time moves within a record too: a transaction
 * over several shards brings along the time of another shard.
 */
import { type ByteReader, DecodeError } from "@quipu/core";
import { readStep } from "../record/codec-steps.ts";
import { type Command, operationsOf } from "../record/command.ts";
import { opcodes } from "../record/opcodes.ts";
import { commandsOf } from "../record/sent-commands.ts";
import type { FinishCommand } from "../record/step-commands.ts";

/** The log time that the next command brings along; 0: none, or it cannot be read. Leaves the reader where it is. */
export function timeBroughtBy(reader: ByteReader): number {
  const { source, position, end } = reader;
  const opcode = source[position];
  if (opcode !== opcodes.decide && opcode !== opcodes.finish) return 0;
  try {
    const step = readStep(reader, reader.u8());
    if (step?.type === "decide") return step.preparedAtMs;
    return step?.type === "finish" && step.commit ? step.decidedAtMs : 0;
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    return 0;
  } finally {
    reader.reset(source, position, end);
  }
}

/** What a restore needs to know of a record behind the cut. */
export interface BehindCut {
  /**
   * Commands that finish transactions whose decision is within the cut. The primary may have forgotten the decision by the
   * cut, so without them half of the transaction would be missing.
   */
  readonly finishes: readonly FinishCommand[];
  /** It has a list of rules with ONLYUP. */
  readonly bringsOnlyUp: boolean;
}

export function readBehindCut(record: Uint8Array, cutMs: number): BehindCut {
  const commands = readableCommandsOf(record);
  const finishes = commands.filter(
    (command): command is FinishCommand => command.type === "finish" && command.commit && command.decidedAtMs <= cutMs,
  );
  return { finishes, bringsOnlyUp: commands.some(hasOnlyUpRule) };
}

function hasOnlyUpRule(command: Command): boolean {
  return operationsOf(command).some(
    (operation) => operation.type === "adoptRules" && operation.list.rules.some(({ onlyUp }) => onlyUp === true),
  );
}

function readableCommandsOf(record: Uint8Array): readonly Command[] {
  try {
    return commandsOf(record);
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    return [];
  }
}
