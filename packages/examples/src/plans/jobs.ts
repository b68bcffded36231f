/** What the callers of the plans demo and its workers say to each other. */

export const estimateTokens = 200;
/** The passes of a killed worker lapse after this time, so that the demo sees it. */
export const lapseMs = 4_000;
/** Longer than any call waits for a node, on a busy machine. */
export const timeoutMs = 60_000;

/** A request, with the answer that the model will give. Its id is that of its pass. */
export interface Job {
  readonly id: string;
  readonly customer: string;
  readonly chunks: readonly { readonly afterMs: number; readonly tokens: number }[];
}

export type Order = ({ readonly type: "start" } & Job) | { readonly type: "disconnect"; readonly id: string };

/** "stopped" is a stream that has used all that its plan allows. "limited" is 429, and "unpaid" 402. */
export type Ending = "completed" | "disconnected" | "stopped" | "limited" | "unpaid";

export type Delivery = { readonly id: string } & ({ readonly tokens: number } | { readonly ending: Ending });
