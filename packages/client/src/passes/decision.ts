/** The requests and answers of passes, whatever the protocol. */
import type { Clock, QuipuError, ShownLimit, Verdict } from "@quipu/core";

/** An amount from 0 to 10^15 for each meter, such as `{ requests: 1, tokens: 350 }`. */
export type MeterAmounts = Readonly<Record<string, bigint | number>>;

/** The value of each attribute that limits name with `per`, such as `{ key: "k1" }`. */
export type Attributes = Readonly<Record<string, string>>;

/** One limit of a customer, at the time of an answer. */
export interface LimitState extends ShownLimit {
  /** The burst, maximum, included amount or number of slots. Null if unlimited, like `left`. */
  readonly size: bigint | null;
  readonly left: bigint | null;
  /** What an allowance could spend beyond `left`. Null for limits that credit does not pay for. */
  readonly credit: bigint | null;
  /** Null unless this limit refuses the request, or would if it were enforced. */
  readonly refusal: "WAIT" | "PAY" | "NEVER" | null;
}

/** A limit in the answer to a request for a lease. */
export interface LeasedLimit extends Pick<LimitState, "left" | "credit" | "resetAfterMs"> {
  readonly meter: string;
  readonly kind: string;
}

export interface Decision {
  readonly verdict: Verdict;
  readonly plan: string | null;
  /** True if the pass holds a slot or an estimate, and so has to be renewed and finished. */
  readonly isOpen: boolean;
  readonly retryAfterMs: number | null;
  readonly limits: readonly LimitState[];
  /** Only the answer to a request for a lease has them. */
  readonly leasedLimits?: readonly LeasedLimit[];
  /** True if another attempt of the same request may have arrived, with another result. */
  readonly isRepeated: boolean;
}

/** Checked amounts or attributes, as names and values in turn: a decision is too frequent for maps. */
export type Pairs = readonly (string | number)[];

/** A request to admit. Its reports refer to it. */
export interface Admission {
  readonly prefix: string;
  readonly customer: string;
  readonly id: string;
  /** When the id was first sent, by the server's clock. */
  readonly atMs: number;
  readonly forMs: number;
  readonly use: Pairs;
  readonly estimate: Pairs;
  readonly per: Pairs;
  /** Set for a lease, and for a request that was admitted from one. */
  readonly kind?: "LEASE" | "LOCAL" | undefined;
}

export interface Report {
  readonly admission: Admission;
  readonly ending: "FINISH" | "CANCEL" | undefined;
  /** True if the server may not know the id. The report then brings the admission's time, amounts and attributes. */
  readonly isLate: boolean;
  readonly totals: Pairs;
  readonly estimate: Pairs;
}

/** Gets the result of one request, once, and possibly before the call that sends it returns. */
export type OnDecision = (decision: Decision) => void;
export type OnError = (error: QuipuError) => void;

export interface AdmissionLimit {
  readonly timeoutMs: number;
  readonly signal?: AbortSignal;
}

/** The way to a server. It repeats requests as it sees fit, because their ids make that safe. */
export interface PassPorts {
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer" | "endOfTurn">;
  /** Converts a monotonic time to the server's clock. */
  serverTimeMs(monotonicMs: number): number;
  /** Returns a text that no other client ever gets. */
  uniqueId(): string;
  admit(admission: Admission, limit: AdmissionLimit, resolve: OnDecision, reject: OnError): void;
  report(report: Report, resolve: OnDecision, reject: OnError): void;
  /** Returns an error if there is no room for a late report. It bounds the backlog of many keepers together. */
  refusalOfLate?(): QuipuError | undefined;
  /** True if a request has failed only because no server could serve it. */
  isOutage(error: QuipuError): boolean;
  /** Tells the operator, if the application has no handler for it. */
  warn(message: string): void;
}
