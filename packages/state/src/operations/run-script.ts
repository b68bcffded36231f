/** EVAL, EVALSHA: bytes, the reply of the script in the notation of RESP2 | error. */
import { codec, invariant } from "@quipu/core";
import { bytesList, bytesOrNull } from "../common/codec-fields.ts";
import { hashBytes, type ScriptCall, type ScriptRunner } from "../tables/scripts/script-store.ts";
import type { State } from "../tables/state.ts";
import { allKeys, keysFields, type WriteKind } from "./kind.ts";

export interface RunScript extends ScriptCall {
  readonly type: "runScript";
}

export const callFields: codec.Fields<ScriptCall> = {
  ...keysFields,
  hash: codec.checked(codec.bytes, ({ length }) => length !== hashBytes && "not the hash of a script"),
  source: bytesOrNull,
  args: bytesList,
};

export const runScript: WriteKind<RunScript> = {
  opcode: 60,
  level: 1,
  mode: "write",
  stepsMax: Infinity,
  on: "anything",
  keys: allKeys,
  // Each command of the script is checked.
  growsOnly: () => true,
  encoding: callFields,
  apply: (state, operation) => runnerOf(state).run(operation),
  /** The script replied with an error, or failed and changed nothing. */
  isRefusal: (_, outcome) => outcome.type === "bytes" && outcome.value[0] === minus,
};

const minus = 0x2d;

export function runnerOf({ scripts: { runner } }: State): ScriptRunner {
  invariant(runner !== undefined, "no machine has set how scripts run");
  return runner;
}
