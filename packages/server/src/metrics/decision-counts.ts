/** Counts the decisions that this node has answered, by plan, limit and verdict. It runs for each one, and allocates little. */
import { resultFields } from "@quipu/core";
import type { Admit, OutcomeValue, Report } from "@quipu/state";
import { RecentRefusals } from "./recent-refusals.ts";

/** The plans and limits that get their own series. Names can come and go without end, and Prometheus keeps each. */
export const namesMax = 2_000;

/** The label of all further names. No prefix has a brace, and no plan or limit either. */
const otherName = "{other}";

const verdicts = ["ALLOWED", "WAIT", "PAY", "NEVER"] as const;

/** The first letters of the verdicts differ. */
const verdictIndexes = new Uint8Array(128);
for (const [index, verdict] of verdicts.entries()) verdictIndexes[verdict.charCodeAt(0)] = index;

const [verdictAt, planAt] = [resultFields.decision.indexOf("verdict"), resultFields.decision.indexOf("plan")];
const firstLimitAt = resultFields.decision.length;
const nameAt = resultFields.decidedLimit.indexOf("name");
const refusalAt = resultFields.decidedLimit.indexOf("refusal");
const isEnforcedAt = resultFields.decidedLimit.indexOf("isEnforced");

const noBytes = new Uint8Array(0);
const bytesOf = (outcome: OutcomeValue | undefined): Uint8Array =>
  outcome?.type === "bytes" ? outcome.value : noBytes;
const indexOf = (verdict: Uint8Array): number => verdictIndexes[verdict[0] as number] as number;

/** A prefix, one of its plans, or one of their limits. */
class Tally {
  readonly name: string;
  readonly bytes: Uint8Array;
  /** By verdict: for a plan, admissions and then reports; for a limit, while it was enforced and then while it wasn't. */
  readonly counts: number[] = Array.from({ length: 2 * verdicts.length }, () => 0);
  /** By a hash of the name, because making a string of it would cost more than all the rest. */
  readonly byHash = new Map<number, Tally>();
  other: Tally | undefined = undefined;

  constructor(name: string, bytes: Uint8Array = noBytes) {
    this.name = name;
    this.bytes = bytes;
  }

  get children(): readonly Tally[] {
    return [...this.byHash.values(), ...(this.other === undefined ? [] : [this.other])];
  }

  isNamed(bytes: Uint8Array, length: number): boolean {
    if (this.bytes.length !== length) return false;
    for (let at = 0; at < length; at++) if (this.bytes[at] !== bytes[at]) return false;
    return true;
  }

  /** Lists the counts above 0. */
  samples(): readonly { readonly isFirst: boolean; readonly verdict: string; readonly count: number }[] {
    return this.counts.flatMap((count, at) => {
      const verdict = verdicts[at % verdicts.length] as string;
      return count === 0 ? [] : { isFirst: at < verdicts.length, verdict, count };
    });
  }
}

interface Counted extends Readonly<Record<"prefix" | "plan" | "verdict", string>> {
  readonly count: number;
}

export class DecisionCounts {
  readonly refusals: RecentRefusals = new RecentRefusals();
  readonly #root = new Tally("");
  #names = 0;

  /** Counts the final outcome of an operation. Errors are not decisions. */
  observe(operation: Admit | Report, outcome: OutcomeValue): void {
    // A lease that is refused refuses no request.
    if (outcome.type !== "array" || (operation.type === "admit" && operation.isLease === true)) return;
    const { items } = outcome;
    const { key } = operation;
    const planName = bytesOf(items[planAt]);
    const plan = this.#child(this.#child(this.#root, key, key.indexOf(0x7b)), planName, planName.length);
    const verdict = indexOf(bytesOf(items[verdictAt]));
    (plan.counts[verdict + (operation.type === "admit" ? 0 : verdicts.length)] as number)++;
    let refusing = "";
    for (let at = firstLimitAt; at < items.length; at++) {
      const row = items[at];
      if (row?.type !== "array") continue;
      const refusal = row.items[refusalAt];
      if (refusal?.type !== "bytes") continue;
      const enforced = row.items[isEnforcedAt];
      const isEnforced = enforced?.type === "integer" && enforced.value === 1;
      // As in the customer's own count: enforcing the limit would have changed nothing for these.
      if (!isEnforced && (verdict !== 0 || operation.type !== "admit")) continue;
      const name = bytesOf(row.items[nameAt]);
      const limit = this.#child(plan, name, name.length);
      (limit.counts[indexOf(refusal.value) + (isEnforced ? 0 : verdicts.length)] as number)++;
      if (isEnforced) refusing = refusing === "" ? limit.name : `${refusing} ${limit.name}`;
    }
    if (verdict !== 0) this.refusals.add(operation, plan.name, verdicts[verdict] as string, refusing);
  }

  byPlan(): readonly (Counted & { readonly command: string })[] {
    return this.#plans().flatMap(({ prefix, plan }) =>
      plan.samples().map((each) => ({ ...each, prefix, plan: plan.name, command: each.isFirst ? "admit" : "report" })),
    );
  }

  byLimit(): readonly (Counted & { readonly limit: string; readonly isEnforced: boolean })[] {
    return this.#plans().flatMap(({ prefix, plan }) =>
      plan.children.flatMap((limit) =>
        limit
          .samples()
          .map((each) => ({ ...each, prefix, plan: plan.name, limit: limit.name, isEnforced: each.isFirst })),
      ),
    );
  }

  #plans(): readonly { readonly prefix: string; readonly plan: Tally }[] {
    return this.#root.children.flatMap(({ name, children }) => children.map((plan) => ({ prefix: name, plan })));
  }

  /** Returns the tally named by the first `length` bytes. */
  #child(parent: Tally, bytes: Uint8Array, length: number): Tally {
    let hash = 0;
    for (let at = 0; at < length; at++) hash = (Math.imul(hash, 31) + (bytes[at] as number)) & 0xfff_ffff;
    for (let found = parent.byHash.get(hash); found !== undefined; found = parent.byHash.get(++hash))
      if (found.isNamed(bytes, length)) return found;
    if (this.#names >= namesMax) return (parent.other ??= new Tally(otherName));
    const name = Uint8Array.from(bytes.subarray(0, length));
    const added = new Tally(new TextDecoder().decode(name), name);
    parent.byHash.set(hash, added);
    this.#names++;
    return added;
  }
}
