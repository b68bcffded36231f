/** Q.ADMIT and Q.REPORT: how passes reach a server over the Redis protocol, and how to read its decisions. */
import process from "node:process";
import { hasCode, QuipuError, resultFields, type Verdict } from "@quipu/core";
import { encodeUtf8, type ReplyValue, type RespWriter } from "@quipu/protocol";
import type { Reject, Resolve } from "./batch.ts";
import { type Limit, patiently } from "./deadline.ts";
import type { Lanes } from "./lanes.ts";
import { invalidReply, itemsOf, type Operation, operation, readInteger, textOf } from "./operations.ts";
import type { Admission, Decision, LimitState, OnDecision, Pairs, PassPorts, Report } from "./passes/decision.ts";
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

const admitCommand = decisionCommand("Q.ADMIT");
const reportCommand = decisionCommand("Q.REPORT");

/** About what a request needs besides its key, for the limit on the memory of open calls. */
const requestBytes = 256;

export function customerKey(prefix: string, customer: string): string {
  return `${prefix}{${customer}}`;
}

/** Returns the way of passes through `lanes`. */
export function respPassPorts(lanes: Lanes): PassPorts {
  return {
    clock: lanes.clock,
    serverTimeMs: (monotonicMs) => lanes.clusterTimeMs(monotonicMs),
    uniqueId: () => lanes.uniqueId(),
    admit(admission, limit, resolve, reject) {
      sendAdmission(lanes, admission, true, limit, resolve, (error) => {
        if (error.code !== "IDEMPOTENCY_EXPIRED" || error.outcome !== "definite")
          return reject(lockout(error) ?? error);
        // The id is new, so this machine has been suspended, or the cluster's time has jumped.
        for (const lane of lanes.all) lane.doubtClock();
        const leftMs = limit.timeoutMs - (lanes.clusterTimeMs(lanes.clock.monotonicMs()) - admission.atMs);
        sendAdmission(lanes, admission, false, { ...limit, timeoutMs: Math.max(1, leftMs) }, resolve, reject);
      });
    },
    report: (report, resolve, reject) => sendReport(lanes, report, resolve, reject),
    isOutage: (error) => isOutage(error) || hasCode(error, "ABORTED", "NOT_READY"),
    warn: (message) => process.emitWarning(message, "QuipuWarning"),
  };
}

/** Returns the real error if an admission has timed out because its token is refused. That must not make requests free. */
function lockout({ cause, outcome }: QuipuError): QuipuError | undefined {
  for (let each = cause; each instanceof QuipuError; each = each.cause)
    if (each.code === "UNAUTHENTICATED") return new QuipuError(each.code, each.message, { outcome });
  return undefined;
}

function sendAdmission(
  lanes: Lanes,
  { prefix, customer, id, atMs, forMs, use, estimate, per }: Admission,
  hasTime: boolean,
  limit: Limit,
  resolve: OnDecision,
  reject: Reject,
): void {
  const words = (hasTime ? 8 : 6) + wordsOf(use) + wordsOf(estimate) + wordsOf(per);
  const out = begin(lanes, admitCommand, customerKey(prefix, customer), words, limit, resolve, reject);
  if (out === undefined) return;
  out.bulkText("ID");
  out.bulkText(id);
  if (hasTime) writeNumber(out, "AT", atMs);
  writeNumber(out, "FOR", forMs);
  writePairs(out, "USE", use);
  writePairs(out, "ESTIMATE", estimate);
  writePairs(out, "PER", per);
}

function sendReport(lanes: Lanes, report: Report, resolve: OnDecision, reject: Reject): void {
  const { admission, ending, isLate, totals, estimate } = report;
  const { prefix, customer, id, atMs, forMs, use, per } = admission;
  const bringsAmounts = isLate && ending !== "CANCEL";
  const lateWords = (isLate ? 2 : 0) + (bringsAmounts ? wordsOf(use) + wordsOf(per) : 0);
  const words = (ending === undefined ? 5 : 4) + wordsOf(totals) + wordsOf(estimate) + lateWords;
  const out = begin(lanes, reportCommand, customerKey(prefix, customer), words, patiently, resolve, reject);
  if (out === undefined) return;
  out.bulkText(id);
  if (ending === undefined) writeNumber(out, "FOR", forMs);
  else out.bulkText(ending);
  writePairs(out, "TOTAL", totals);
  writePairs(out, "ESTIMATE", estimate);
  if (isLate) writeNumber(out, "AT", atMs);
  if (!bringsAmounts) return;
  writePairs(out, "USE", use);
  writePairs(out, "PER", per);
}

/** Writes the start of a command of `words` words, up to its key. Returns undefined if the call was rejected. */
function begin(
  lanes: Lanes,
  command: Operation,
  key: string,
  words: number,
  limit: Limit,
  resolve: OnDecision,
  reject: Reject,
): RespWriter | undefined {
  const out = lanes.begin(command, key, words, resolve as Resolve, reject, key.length + requestBytes, "command", limit);
  out?.arrayHeader(words);
  out?.bulkText(command.name);
  out?.bulkText(key);
  return out;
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
