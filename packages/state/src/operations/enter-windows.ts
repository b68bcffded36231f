/**
 * Gives their windows to counters that are older than their rules (`access/windows.ts`): integer, the number of them
 * that are live. Nodes send it, not clients.
 */
import { integer } from "../common/outcomes.ts";
import { allKeys, type KeyNames, keysFields, type WriteKind } from "./kind.ts";

export interface EnterWindows extends KeyNames {
  readonly type: "enterWindows";
}

export const enterWindows: WriteKind<EnterWindows> = {
  opcode: 33,
  level: 1,
  mode: "write",
  on: "anything",
  keys: allKeys,
  growsOnly: () => true,
  encoding: keysFields,
  // Nothing is left to do: like the keys of every command, these got their windows before `apply`.
  apply: ({ counters }, { database, keys }) => integer(keys.filter((key) => counters.find(database, key) >= 0).length),
};
