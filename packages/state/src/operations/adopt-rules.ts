/**
 * Replaces the list of rules if this one is newer: integer 1, otherwise 0 | error INVALID_ARGUMENT, or
 * OVERLOADED until the windows of the last change are settled. Nodes send it, not
 * clients. On `systemDatabase` it goes to the first shard, which decides which of two changes comes first; on all
 * databases (null) it goes to every shard.
 */
import { databaseOrAll } from "../common/codec-fields.ts";
import type { Database } from "../common/keys.ts";
import { failure, one, zero } from "../common/outcomes.ts";
import { type RuleList, rulesCodec } from "../tables/rules/rule.ts";
import type { WriteKind } from "./kind.ts";

export interface AdoptRules {
  readonly type: "adoptRules";
  readonly database: Database | null;
  readonly list: RuleList;
}

export const adoptRules: WriteKind<AdoptRules> = {
  opcode: 32,
  level: 1,
  // It covers a whole database, so it waits for all transactions that were prepared under the old rules.
  mode: "write",
  keys: null,
  encoding: { database: databaseOrAll, list: rulesCodec },
  apply(state, { list }) {
    const { counters, lsn, index, logTimeMs, clockMs, limits } = state;
    const result = counters.rules.adopt(list, { lsn, index }, logTimeMs, clockMs + limits.idempotencyBornAheadMaxMs);
    state.noteOverdue();
    if (result === "invalid") return failure("INVALID_ARGUMENT");
    if (result === "unsettled") return failure("OVERLOADED");
    return result === "adopted" ? one : zero;
  },
};
