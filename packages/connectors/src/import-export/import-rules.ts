/**
 * Sets the prefix rules that follow each other in a file, in one change. One at a time, a rule could be invalid without
 * the others, and its windows would count as a change from the inherited ones.
 */
import { encodeUtf8 } from "@quipu/protocol";
import { encodeRules, type Rule, rulesMax } from "@quipu/state";
import { readRuleWords } from "quipudb/rules/rule-words";
import type { Target } from "./create-entry.ts";
import type { PlainRecord, RuleRecord, StoredPlansRecord } from "./file-record.ts";

export function hasRules(record: PlainRecord): record is RuleRecord | StoredPlansRecord {
  return "rule" in record || "stored" in record;
}

export class RuleImport {
  readonly #target: Target;
  readonly #rules: Rule[] = [];
  #isForced = false;

  constructor(target: Target) {
    this.#target = target;
  }

  get isEmpty(): boolean {
    return this.#rules.length === 0;
  }

  async add(record: RuleRecord | StoredPlansRecord): Promise<void> {
    const { rules, force } = rulesOf(record);
    if (this.#rules.length + rules.length > rulesMax) await this.finish();
    this.#rules.push(...rules);
    this.#isForced ||= force;
  }

  async finish(): Promise<void> {
    if (this.isEmpty) return;
    const stored = encodeRules({ version: 0, rules: this.#rules.splice(0) });
    const force = this.#isForced ? ["FORCE"] : [];
    this.#isForced = false;
    await this.#target.bulk.runIdempotent(["Q.IMPORT", "RULES", stored, ...force]);
  }
}

function rulesOf(record: RuleRecord | StoredPlansRecord): { readonly rules: readonly Rule[]; readonly force: boolean } {
  if ("plans" in record) return { rules: record.stored, force: true };
  if (record.stored !== undefined) return { rules: record.stored, force: false };
  const { properties, force } = readRuleWords(record.properties.split(" ").map(encodeUtf8), 0, Date.now());
  return { rules: [{ database: 0, prefix: encodeUtf8(record.rule), ...properties }], force };
}
