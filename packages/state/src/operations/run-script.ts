/** EVAL, EVALSHA: bytes, the reply of the script in the notation of RESP2 | error. */
import { type ByteReader, type ByteWriter, DecodeError, invariant } from "@quipu/core";
import { readKeys, readOptionalBytes, writeKeys, writeOptionalBytes } from "../common/codec-fields.ts";
import { hashBytes, type ScriptCall, type ScriptRunner } from "../tables/scripts/script-store.ts";
import type { State } from "../tables/state.ts";
import { allKeys, readNames, type WriteKind, writeNames } from "./kind.ts";

export interface RunScript extends ScriptCall {
  readonly type: "runScript";
}

export const runScript: WriteKind<RunScript> = {
  type: "runScript",
  opcode: 60,
  level: 1,
  mode: "write",
  stepsMax: Infinity,
  on: "anything",
  keys: allKeys,
  // Each command of the script is checked.
  growsOnly: () => true,
  write: writeCall,
  read: (reader) => ({ type: "runScript", ...readCall(reader) }),
  apply: (state, operation) => runnerOf(state).run(operation),
  /** The script replied with an error, or failed and changed nothing. */
  isRefusal: (_, outcome) => outcome.type === "bytes" && outcome.value[0] === minus,
};

const minus = 0x2d;

export function runnerOf({ scripts: { runner } }: State): ScriptRunner {
  invariant(runner !== undefined, "no machine has set how scripts run");
  return runner;
}

export function writeCall(writer: ByteWriter, call: ScriptCall): void {
  writeNames(writer, call);
  writer.bytesWithLength(call.hash);
  writeOptionalBytes(writer, call.source);
  writeKeys(writer, call.args);
}

export function readCall(reader: ByteReader): ScriptCall {
  const { database, keys } = readNames(reader);
  const hash = reader.bytes();
  if (hash.length !== hashBytes) throw new DecodeError("not the hash of a script");
  const source = readOptionalBytes(reader);
  return { database, keys, hash, source, args: readKeys(reader) };
}
