/** EVAL_RO, EVALSHA_RO: as EVAL, but the script only reads, so nothing is written to the log. */
import type { ScriptCall } from "../tables/scripts/script-store.ts";
import { allKeys, type ReadKind } from "./kind.ts";
import { callFields, runnerOf } from "./run-script.ts";

export interface ReadScript extends ScriptCall {
  readonly type: "readScript";
}

export const readScript: ReadKind<ReadScript> = {
  opcode: 85,
  level: 1,
  mode: "read",
  stepsMax: Infinity,
  on: "anything",
  keys: allKeys,
  encoding: callFields,
  evaluate: (state, operation, bytesMax, nowMs) => runnerOf(state).read(operation, bytesMax, nowMs),
};
