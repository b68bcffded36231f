/** Converts outcomes to errors, for callers that throw them. */
import { errorCatalogue, QuipuError } from "@quipu/core";
import type { OutcomeValue } from "@quipu/state";
import { detailText } from "./error-detail.ts";

export function errorOf({ code, detail }: Extract<OutcomeValue, { readonly type: "error" }>): QuipuError {
  return new QuipuError(code, detail === undefined ? errorCatalogue[code].summary : detailText(code, detail));
}

export function unexpected(outcome: OutcomeValue): Error {
  return new Error(`unexpected outcome: ${outcome.type}`);
}
