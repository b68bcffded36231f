/** Records that all counters have the windows of the rules in `version`: ok. Nodes send it, not clients. */
import { codec } from "@quipu/core";
import { databaseOrAll } from "../common/codec-fields.ts";
import type { Database } from "../common/keys.ts";
import { ok } from "../common/outcomes.ts";
import type { WriteKind } from "./kind.ts";

export interface SettleWindows {
  readonly type: "settleWindows";
  readonly database: Database | null;
  readonly version: number;
}

export const settleWindows: WriteKind<SettleWindows> = {
  opcode: 34,
  level: 1,
  mode: "write",
  keys: null,
  encoding: { database: databaseOrAll, version: codec.varint },
  apply(state, { version }) {
    state.counters.rules.settleWindows(version);
    state.noteOverdue();
    return ok;
  },
};
