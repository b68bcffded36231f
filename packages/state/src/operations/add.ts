/**
 * INCR, DECR, INCRBY, DECRBY: exact, within bounds. integer | error.
 *
 * A single addition in a record is a run, which apply-run.ts applies directly from the record's bytes, without this
 * file.
 */
import { DecodeError, type Int64 } from "@quipu/core";
import { applyRun } from "../access/apply-run.ts";
import type { KeyName } from "../common/keys.ts";
import { RunOutcome } from "../common/outcome.ts";
import { failure, integer } from "../common/outcomes.ts";
import { opcodeRun, readRun, writeRun } from "../common/run-layout.ts";
import { oneKey, type WriteKind } from "./kind.ts";

export interface Add extends KeyName {
  readonly type: "add";
  readonly delta: Int64;
}

const outcome = new RunOutcome();

export const add: WriteKind<Add> = {
  opcode: opcodeRun,
  level: 1,
  mode: "add",
  keys: oneKey,
  growsOnly: () => true,
  // Written by hand, because the SDK's batches have thousands of additions.
  encoding: {
    bytesMin: 8,
    write: (writer, { database, key, delta }) => writeRun(writer, database, 1, delta, key, 0, key.length),
    read(reader) {
      const { database, count, delta, start, end } = readRun(reader);
      if (count !== 1) throw new DecodeError(`a run of ${count} where one operation belongs`);
      return { type: "add", database, key: reader.source.subarray(start, end), delta };
    },
  },
  apply(state, { database, key, delta }) {
    state.index--; // A run counts its own index.
    applyRun(state, database, key, 0, key.length, delta, 1, outcome);
    return outcome.admitted === 1 ? integer(outcome.first) : failure(outcome.rejection, outcome.detail);
  },
};
