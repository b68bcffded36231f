/** The responses to requests that must not reach their handler, for middleware and for a node's forward-auth. */
import { decisionHeaders, decisionProblem, decisionStatus, type ShownDecision } from "@quipu/core";
import { isValue, valueRule } from "../passes/input.ts";

/** A header as frameworks return it. Only a single text is accepted. */
export type RequestText = string | readonly string[] | null | undefined;

export interface Refusal {
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string;
}

/** Servers join the values of a repeated header with commas. As a name, each such list would have limits of its own. */
export function isSingle(value: RequestText): value is string {
  return isValue(value as string) && !(value as string).includes(",");
}

/** It does not quote the value, which may be an API key. */
export function badValue(subject: string): Refusal {
  return problem(400, "Bad Request", `${subject} must be given once, as ${valueRule}, and without a comma.`);
}

export function problem(status: number, title: string, detail: string): Refusal {
  return refusal(status, {}, { type: "about:blank", title, status, detail });
}

export function refusalOfPass(pass: ShownDecision): Refusal {
  return refusal(decisionStatus(pass.verdict), decisionHeaders(pass), decisionProblem(pass) as object);
}

function refusal(status: number, headers: Readonly<Record<string, string>>, document: object): Refusal {
  return {
    status,
    headers: { ...headers, "Content-Type": "application/problem+json" },
    body: JSON.stringify(document),
  };
}
