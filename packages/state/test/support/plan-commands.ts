/** The operations of plans under the prefix `api:` with names as text, and their answers with named fields. */
import { namedResult, type PlansFile } from "@quipu/core";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import type { Rule } from "@quipu/tables/rules/rule";
import { withPlans } from "../../src/book/compile-plans.ts";
import type { Operation } from "../../src/operations/operations.ts";
import type { Admit, Report } from "../../src/plans/request.ts";
import { bytes, type Plain, plain } from "../bench.ts";

export type Amounts = Readonly<Record<string, number>>;

export interface Words {
  readonly use?: Amounts;
  readonly estimate?: Amounts;
  readonly total?: Amounts;
  readonly per?: Readonly<Record<string, string>>;
  readonly atMs?: number | null;
  readonly forMs?: number;
}

const on = (customer: string) => ({ database: 0, key: bytes(`api:{${customer}}`) }) as const;

const attributesOf = (per: Words["per"] = {}): Admit["attributes"] =>
  Object.entries(per).map(([name, value]) => ({ name: bytes(name), value: bytes(value) }));

function fieldsOf({ use = {}, estimate = {}, total = {}, per, atMs = null, forMs = 60_000 }: Words) {
  const meters = Object.keys({ ...use, ...estimate, ...total }).map((name) => ({
    name: bytes(name),
    known: use[name] ?? null,
    estimate: estimate[name] ?? null,
    used: total[name] ?? null,
  }));
  return { meters, attributes: attributesOf(per), bornAtMs: atMs, lifetimeMs: forMs };
}

export type AdmitWords = Words & { readonly id?: string; readonly isLease?: true };
export type ReportWords = Words & Partial<Pick<Report, "step" | "isLocal">>;

export function admit(customer: string, words: AdmitWords = {}): Admit {
  return {
    type: "admit",
    ...on(customer),
    id: words.id === undefined ? null : bytes(words.id),
    isLease: words.isLease,
    ...fieldsOf(words),
  };
}

export function report(customer: string, id: string, words: ReportWords = {}): Report {
  return {
    type: "report",
    ...on(customer),
    id: bytes(id),
    step: words.step ?? "renew",
    isLocal: words.isLocal,
    ...fieldsOf(words),
  };
}

export function setPlan(customer: string, plan: string | null): Operation {
  return { type: "setPlan", ...on(customer), plan: plan === null ? null : bytes(plan) };
}

export function limits(customer: string, per?: Words["per"]): Extract<Operation, { readonly type: "limits" }> {
  return { type: "limits", ...on(customer), attributes: attributesOf(per) };
}

export function adoptPlans(rules: readonly Rule[], version: number, file: PlansFile): Operation {
  return { type: "adoptRules", database: null, list: { version, rules: withPlans(rules, 0, file) } };
}

export interface Row {
  readonly size: number | null;
  readonly left: number | null;
  readonly resetAfterMs: number | null;
  readonly windowMs: number | null;
  readonly credit: number | null;
  readonly refusal: Plain;
  readonly isEnforced: boolean;
}

export interface Answer {
  /** The verdict, or the code of an error. */
  readonly verdict: Plain;
  readonly plan: Plain;
  readonly isOpen: boolean;
  readonly retryAfterMs: number | null;
  readonly rows: Readonly<Record<string, Row>>;
}

const numberOf = (item: Plain | undefined): number | null => (typeof item === "string" ? Number(item) : null);

export function rowsOf(rows: readonly Plain[]): Answer["rows"] {
  return Object.fromEntries(
    rows.map((items): [string, Row] => {
      const row = namedResult("decidedLimit", items as Plain[]);
      return [
        row.name as string,
        {
          size: numberOf(row.size),
          left: numberOf(row.left),
          resetAfterMs: numberOf(row.resetAfterMs),
          windowMs: numberOf(row.windowMs),
          credit: numberOf(row.credit),
          refusal: row.refusal ?? null,
          isEnforced: row.isEnforced === "1",
        },
      ];
    }),
  );
}

export function answerOf(outcome: OutcomeValue): Answer {
  const items = outcome.type === "array" ? outcome.items.map(plain) : [plain(outcome)];
  const { verdict = null, plan = null, isOpen, retryAfterMs, rest } = namedResult("decision", items);
  return { verdict, plan, isOpen: isOpen === "1", retryAfterMs: numberOf(retryAfterMs), rows: rowsOf(rest) };
}
