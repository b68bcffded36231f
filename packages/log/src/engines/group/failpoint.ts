/**
 * Deliberate bugs of the consensus groups behind a test-only switch: the simulator must catch every one
 * (docs/testing.md). No configuration enables them.
 */
import type { MultiPaxosFailpoint, RaftFailpoint } from "@quipu/consensus";

export type GroupFailpoint =
  /** An append counts as committed once the leader has proposed it. */
  | "append-acknowledged-when-proposed"
  /** The leader proposes forwarded operations in order of arrival. */
  | "forward-order-ignored";

export interface GroupFailpoints {
  readonly engine?: GroupFailpoint;
  readonly core?: RaftFailpoint;
  readonly multiPaxos?: MultiPaxosFailpoint;
}
