/** Imports keys, rules and plans with the commands that applications use, so every rule and permission applies. */
import { decodeUtf8 } from "@quipu/protocol";
import { hasCode, QuipuError } from "@quipu/core";
import { Window } from "../common/in-flight-window.ts";
import { hasEnded } from "./make-changes.ts";
import { createBounded, createField, isField, type Target } from "./create-entry.ts";
import { shownText } from "./entry.ts";
import type { PlainRecord } from "./file-record.ts";
import { hasRules, RuleImport } from "./import-rules.ts";
import { changesOpenMax, weightOf } from "./limits.ts";
import type { BoundedEntry, CustomerPlanRecord, PlansRecord } from "./quipu-reader.ts";
import type { Report } from "./report.ts";

/** The reason reported for expired entries. */
const expired = "entry whose expiresAtMs is in the past";

export class PlainImport {
  readonly target: Target;
  readonly #overwrites: boolean;
  readonly #report: Report;
  readonly #window = new Window(changesOpenMax);
  readonly #rules: RuleImport;
  /** The plans files that wait for those rules. Someone may have edited them. */
  readonly #plans: PlansRecord[] = [];
  #wasPlan = false;

  /** If `overwrites`, the file's values replace different values in Quipu. */
  constructor(target: Target, overwrites: boolean, report: Report) {
    this.target = target;
    this.#overwrites = overwrites;
    this.#report = report;
    this.#rules = new RuleImport(target);
  }

  /** Resolves when the next record may follow. */
  async put(record: PlainRecord, overwrites: boolean = this.#overwrites): Promise<void> {
    const report = this.#report;
    if (this.#rules.count > 0 && !this.#rules.takes(record)) await this.finish();
    // These commands keep no order with others, and a counter that follows needs the limits of its customer's plan.
    if (this.#wasPlan && !("plan" in record)) await this.#window.empty();
    this.#wasPlan = "plan" in record;
    if (!this.#window.hasRoom) await this.#window.room();
    if ("value" in record) {
      report.read += 1;
      if (hasEnded(record, Date.now())) report.skipped = { [expired]: (report.skipped[expired] ?? 0) + 1 };
      else this.#write(record, overwrites);
      return;
    }
    if ("plans" in record) this.#plans.push(record);
    if (hasRules(record)) this.#rules.add(record);
    else if ("plans" in record) await this.finish();
    else if ("plan" in record) this.#setPlan(record);
    else if ("key" in record) this.#setOwn("Q.BOUND", record.key, record.properties);
    else this.#setOwn("Q.PERIOD", record.customer, record.properties);
    report.rules += 1;
  }

  /** Waits for all records so far. */
  async finish(): Promise<void> {
    await this.#window.empty();
    await this.#rules.finish().catch((error: unknown) => {
      throw errorOf("the rules", error);
    });
    for (const { plans } of this.#plans.splice(0)) {
      await this.target.bulk.runIdempotent(["Q.PLANS", "APPLY", JSON.stringify(plans)]).catch((error: unknown) => {
        throw errorOfRule(plans.prefix, error);
      });
    }
  }

  #write(entry: BoundedEntry, overwrites: boolean): void {
    const { target } = this;
    const creating = isField(entry) ? createField(target, entry, overwrites) : createBounded(target, entry, overwrites);
    const counted = creating.then((result) => this.#report.count(result));
    this.#window.add(counted, weightOf(entry));
  }

  /** The SDK keeps the order of calls on a key or a hash tag, so a counter that follows gets its bounds and its period. */
  #setOwn(command: "Q.BOUND" | "Q.PERIOD", name: Uint8Array, properties: string): void {
    const onError = (error: unknown): void => {
      // A period outlasts the rule that has allowed it, so an export can have one that is now refused.
      if (command !== "Q.PERIOD" || !isRefusedPeriod(error)) throw errorOfRule(decodeUtf8(name), error);
      this.#notSet(name, `its period was not set: ${error.message}`);
    };
    this.#window.add(this.target.run([command, name, ...properties.split(" ")]).catch(onError));
  }

  #setPlan({ customer, plan }: CustomerPlanRecord): void {
    const onError = (error: unknown): void => {
      // A customer can have a plan that was removed at the moment at which it was given.
      if (!hasCode(error, "NOT_FOUND", "INVALID_ARGUMENT")) throw errorOfRule(decodeUtf8(customer), error);
      this.#notSet(customer, `its plan was not set: ${error.message}`);
    };
    this.#window.add(this.target.bulk.runIdempotent(["Q.PLAN", customer, plan]).catch(onError));
  }

  #notSet(name: Uint8Array, why: string): void {
    this.#report.rules -= 1;
    this.#report.count({ key: shownText(name), why, next: "again" });
  }
}

function isRefusedPeriod(error: unknown): error is QuipuError {
  return hasCode(error, "INVALID_ARGUMENT", "ONLY_UP");
}

function errorOfRule(name: string, error: unknown): unknown {
  return errorOf(`the rule for ${name}`, error);
}

function errorOf(what: string, error: unknown): unknown {
  if (!(error instanceof QuipuError)) return error;
  return new QuipuError(error.code, `cannot set ${what}: ${error.message}`, {
    outcome: error.outcome,
    cause: error,
  });
}
