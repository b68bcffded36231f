/** Puts the shards of a cluster together into one complete export (docs/design/export.md). */
import { SlotSet, slotCount } from "@quipu/routing";
import type { Rule, RuleList } from "@quipu/tables/rules/rule";
import { joinedHistory, type RuleHistory } from "@quipu/tables/rules/rule-history";
import type { Script } from "@quipu/tables/scripts/script-store";
import { stringOfBytes } from "@quipu/core";
import type { SharedEntry } from "../dump/entries.ts";
import { CounterMachine } from "../machine/machine.ts";
import { OpenTransactions } from "./open-transactions.ts";
import { type ExportedEntry, ShardExport } from "./shard-export.ts";

/** First `note` every shard, then read what they share, then `open` each again, and end with `pendingReplies`. */
export class ClusterExport {
  readonly #transactions = new OpenTransactions();
  readonly #scripts = new Map<string, Script>();
  readonly #sessions = new Map<string, SharedEntry>();
  #rules: RuleList = { version: 0, rules: [] };
  #history: RuleHistory | undefined;
  #token = 0;
  #logTimeMs = 0;

  note(machine: CounterMachine): void {
    const state = machine.giveUp();
    const { counters, scripts, sessions } = state;
    this.#transactions.note(state);
    const { list, history } = counters.rules;
    // A change of the rules may have reached only some shards.
    const isNewer = list.version > this.#rules.version;
    const known = this.#history ?? history;
    this.#history = isNewer ? joinedHistory(history, known) : joinedHistory(known, history);
    if (isNewer) this.#rules = list;
    this.#token = Math.max(this.#token, machine.highestToken);
    this.#logTimeMs = Math.max(this.#logTimeMs, state.logTimeMs);
    for (const script of scripts.entries.items()) this.#scripts.set(stringOfBytes(script.hash), script);
    for (const session of sessions.names())
      this.#sessions.set(`${session.expiresAtMs} ${stringOfBytes(session.name)}`, { type: "session", ...session });
  }

  get rules(): readonly Rule[] {
    return this.#rules.rules;
  }

  get scripts(): readonly Script[] {
    return [...this.#scripts.values()];
  }

  /** The entries for every shard. They must follow the rules. */
  get shared(): readonly SharedEntry[] {
    const history = this.#history;
    return [
      ...(history === undefined ? [] : [{ type: "ruleHistory", history } as const]),
      ...(this.#token === 0 ? [] : [{ type: "token", token: this.#token } as const]),
      ...this.#sessions.values(),
    ];
  }

  /** Ends the shard's open transactions, and returns its entries. */
  open(machine: CounterMachine, slots: SlotSet): ShardExport {
    const state = machine.giveUp();
    this.#transactions.finish(state);
    return new ShardExport(state, slots);
  }

  /** The idempotency keys of the transactions that were committed, but not complete. */
  pendingReplies(): readonly ExportedEntry[] {
    const state = new CounterMachine().giveUp();
    state.catchUpWith(this.#logTimeMs);
    this.#transactions.storeReplies(state);
    const shard = new ShardExport(state, SlotSet.of([[0, slotCount - 1]]));
    const entries: ExportedEntry[] = [];
    state.retained.eachInMemory((cursor) => entries.push(shard.retained(cursor) as ExportedEntry));
    return entries;
  }
}
