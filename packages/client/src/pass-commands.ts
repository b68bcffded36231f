/** Q.ADMIT and Q.REPORT: how to write them, and how to read their decisions. */
import { hasCode, type QuipuError, resultFields, type Verdict } from "@quipu/core";
import { encodeUtf8, type ReplyValue, type RespWriter } from "@quipu/protocol/resp";
import { invalidReply, itemsOf, type Operation, operation, readInteger, textOf } from "./operations.ts";
import type { Admission, Decision, LeasedLimit, LimitState, Pairs, Report } from "./passes/decision.ts";
import { isOutage } from "./reply-errors.ts";
import { withJson } from "./results.ts";

/** The positions in a decision. Naming all its items would cost more than the rest of a call. */
const [verdictAt, planAt, isOpenAt, retryAt, firstRowAt] = [0, 1, 2, 3, resultFields.decision.length];

/** A decision that reads most of its reply only if somebody asks. */
class RespDecision implements Decision {
  readonly verdict: Verdict;
  readonly isOpen: boolean;
  readonly isRepeated: boolean;
  readonly #items: readonly ReplyValue[];
  #limits: readonly LimitState[] | undefined = undefined;

  constructor(verdict: Verdict, items: readonly ReplyValue[], isRepeated: boolean) {
    this.verdict = verdict;
    this.isOpen = items[isOpenAt] === 1;
    this.isRepeated = isRepeated;
    this.#items = items;
  }

  get plan(): string | null {
    return textOf(this.#items[planAt]);
  }

  get retryAfterMs(): number | null {
    return numberOf(this.#items[retryAt]);
  }

  get limits(): readonly LimitState[] {
    return (this.#limits ??= this.#items.slice(firstRowAt).map((row) => withJson(limitStateOf(row))));
  }

  get leasedLimits(): readonly LeasedLimit[] {
    return this.#items.slice(firstRowAt).map((row) => {
      const [meter, kind] = itemsOf(row).slice(resultFields.decidedLimit.length);
      return { ...limitStateOf(row), meter: textOf(meter) ?? "", kind: textOf(kind) ?? "" };
    });
  }
}

export function limitStateOf(row: ReplyValue): LimitState {
  const [name, size, left, resetAfterMs, windowMs, credit, refusal, isEnforced, isShared] = itemsOf(row);
  return {
    name: textOf(name) ?? "",
    size: readInteger(size) ?? null,
    left: readInteger(left) ?? null,
    resetAfterMs: numberOf(resetAfterMs),
    windowMs: numberOf(windowMs),
    credit: readInteger(credit) ?? null,
    refusal: textOf(refusal) as LimitState["refusal"],
    isEnforced: isEnforced === 1,
    isShared: isShared === 1,
  };
}

function numberOf(item: ReplyValue | undefined): number | null {
  return typeof item === "number" ? item : null;
}

const verdicts = (["ALLOWED", "WAIT", "PAY", "NEVER"] as const).map((name) => ({ name, bytes: encodeUtf8(name) }));

function verdictOf(item: ReplyValue | undefined): Verdict | undefined {
  for (const { name, bytes } of verdicts)
    if (item instanceof Uint8Array ? areEqual(item, bytes) : item === name) return name;
  return undefined;
}

function areEqual(left: Uint8Array, right: Uint8Array): boolean {
  for (let at = 0; at < right.length; at++) if (left[at] !== right[at]) return false;
  return left.length === right.length;
}

function decisionCommand(name: string): Operation {
  const read: Operation["read"] = (reply, isRepeated) => {
    const items = itemsOf(reply);
    const verdict = verdictOf(items[verdictAt]);
    return verdict === undefined ? invalidReply : new RespDecision(verdict, items, isRepeated);
  };
  return { ...operation(name, read), isPipelined: true, waitsForKeys: true, weight: 32 };
}

export const admitCommand: Operation = decisionCommand("Q.ADMIT");
export const reportCommand: Operation = decisionCommand("Q.REPORT");

export function customerKey(prefix: string, customer: string): string {
  return `${prefix}{${customer}}`;
}

/** True if a request has failed only because no server could serve it. */
export function isPassOutage(error: QuipuError): boolean {
  return isOutage(error) || hasCode(error, "ABORTED", "NOT_READY");
}

export function admissionWords({ use, estimate, per, kind }: Admission, hasTime: boolean): number {
  return (hasTime ? 8 : 6) + Number(kind === "LEASE") + wordsOf(use) + wordsOf(estimate) + wordsOf(per);
}

/** Writes Q.ADMIT for the customer `key`. `atMs` stands for the time in the admission; undefined sends none. */
export function writeAdmission(out: RespWriter, key: string, admission: Admission, atMs: number | undefined): void {
  const { id, forMs, use, estimate, per } = admission;
  out.arrayHeader(admissionWords(admission, atMs !== undefined));
  out.bulkText(admitCommand.name);
  out.bulkText(key);
  out.bulkText("ID");
  out.bulkText(id);
  if (admission.kind === "LEASE") out.bulkText("LEASE");
  if (atMs !== undefined) writeNumber(out, "AT", atMs);
  writeNumber(out, "FOR", forMs);
  writePairs(out, "USE", use);
  writePairs(out, "ESTIMATE", estimate);
  writePairs(out, "PER", per);
}

export function reportWords({ admission: { use, per, kind }, ending, isLate, totals, estimate }: Report): number {
  const lateWords = !isLate ? 0 : ending === "CANCEL" ? 2 : 2 + wordsOf(use) + wordsOf(per) + Number(kind === "LOCAL");
  return (ending === undefined ? 5 : 4) + wordsOf(totals) + wordsOf(estimate) + lateWords;
}

/** Like {@link writeAdmission}, for Q.REPORT. */
export function writeReport(out: RespWriter, key: string, report: Report, atMs: number): void {
  const { admission, ending, isLate, totals, estimate } = report;
  out.arrayHeader(reportWords(report));
  out.bulkText(reportCommand.name);
  out.bulkText(key);
  out.bulkText(admission.id);
  if (ending === undefined) writeNumber(out, "FOR", admission.forMs);
  else out.bulkText(ending);
  writePairs(out, "TOTAL", totals);
  writePairs(out, "ESTIMATE", estimate);
  if (isLate) writeNumber(out, "AT", atMs);
  if (!isLate || ending === "CANCEL") return;
  if (admission.kind === "LOCAL") out.bulkText("LOCAL");
  writePairs(out, "USE", admission.use);
  writePairs(out, "PER", admission.per);
}

function wordsOf(pairs: Pairs): number {
  return (pairs.length / 2) * 3;
}

function writeNumber(out: RespWriter, keyword: string, value: number): void {
  out.bulkText(keyword);
  out.bulkInteger(value);
}

function writePairs(out: RespWriter, keyword: string, pairs: Pairs): void {
  for (let at = 0; at < pairs.length; at += 2) {
    const value = pairs[at + 1] as string | number;
    out.bulkText(keyword);
    out.bulkText(pairs[at] as string);
    if (typeof value === "number") out.bulkInteger(value);
    else out.bulkText(value);
  }
}
