/** What the model knows about one pass. */
import type { Terms } from "@quipu/tables/rules/plans";

export type Amounts = ReadonlyMap<string, bigint>;
export type Attributes = ReadonlyMap<string, string>;

/** What a limit allows a pass. */
export interface ModelTerms extends Omit<Terms, "size" | "paidMax"> {
  readonly size: bigint;
  readonly paidMax: bigint;
}

/** A limit as it has admitted a pass, and where the known amount went. */
export interface Admitted extends ModelTerms {
  readonly tag: string;
  readonly windowEndMs: number;
  readonly included: bigint;
  readonly paid: bigint;
}

export interface ModelPass {
  readonly database: number;
  readonly customer: string;
  /** The id of its hold, which it has while it is open or lapsed. */
  readonly holdId: string;
  readonly state: "open" | "lapsed" | "expired" | "admitted" | "finished" | "canceled";
  readonly admittedAtMs: number;
  /** The time at which it is forgotten, once it has no hold. */
  readonly keptUntilMs: number;
  readonly isLate: boolean;
  readonly isLease: boolean;
  readonly attributes: Attributes;
  readonly limits: readonly Admitted[];
  /** By meter: what was booked at the admission, the estimate then and now, and the highest total. */
  readonly known: Amounts;
  readonly first: Amounts;
  readonly estimate: Amounts;
  readonly used: Amounts;
}
