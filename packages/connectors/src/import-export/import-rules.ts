/**
 * Sets the prefix rules that follow each other in a file, in one change. One at a time, a rule could be invalid without
 * the others, and its windows would count as a change from the inherited ones.
 */
import { encodeRules, type Rule, rulesMax } from "@quipu/state";
import type { Target } from "./create-entry.ts";
import type { PlainRecord, RuleRecord, StoredPlansRecord } from "./file-record.ts";

export function hasRules(record: PlainRecord): record is RuleRecord | StoredPlansRecord {
  return "rule" in record || "stored" in record;
}

export class RuleImport {
  readonly #target: Target;
  readonly #stored: Rule[] = [];
  readonly #written: RuleRecord[] = [];
  #isForced = false;

  constructor(target: Target) {
    this.#target = target;
  }

  get count(): number {
    return this.#stored.length + this.#written.length;
  }

  /** False if the record needs a change of its own. `FORCE` holds for a whole change. */
  takes(record: PlainRecord): boolean {
    return (
      hasRules(record) && isForced(record) === this.#isForced && this.count + (record.stored?.length ?? 1) <= rulesMax
    );
  }

  add(record: RuleRecord | StoredPlansRecord): void {
    this.#isForced = isForced(record);
    if (record.stored === undefined) this.#written.push(record as RuleRecord);
    else this.#stored.push(...record.stored);
  }

  async finish(): Promise<void> {
    if (this.count === 0) return;
    const stored = encodeRules({ version: 0, rules: this.#stored.splice(0) });
    const written = this.#written.splice(0).flatMap(({ rule, properties }) => [rule, properties]);
    await this.#target.bulk.runIdempotent(["Q.IMPORT", "RULES", stored, ...written]);
  }
}

function isForced(record: RuleRecord | StoredPlansRecord): boolean {
  return "rule" in record && /(?:^| )FORCE(?: |$)/i.test(record.properties);
}
