/** Accessors for outcomes that consist of arrays and integers. A missing part counts as empty, or as 0. */
import type { OutcomeValue } from "@quipu/tables/common/outcome";

export function itemsOf(outcome: OutcomeValue | undefined): readonly OutcomeValue[] {
  return outcome?.type === "array" ? outcome.items : [];
}

export function numberOf(outcome: OutcomeValue | undefined): number {
  return outcome?.type === "integer" ? Number(outcome.value) : 0;
}

export function bytesOf(outcome: OutcomeValue | undefined): Uint8Array {
  return outcome?.type === "bytes" ? outcome.value : new Uint8Array(0);
}
