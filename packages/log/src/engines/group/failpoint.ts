/**
 * Deliberate bugs of the consensus groups behind a test-only switch: the simulator must catch every one
 * (docs/testing.md). No configuration enables them.
 */
export type GroupFailpoint =
  /** Persists that came too late for a write are acknowledged with it. */
  | "late-persists-acknowledged"
  /** An append counts as committed once the leader has proposed it. */
  | "append-acknowledged-when-proposed"
  /** The leader proposes forwarded operations in order of arrival. */
  | "forward-order-ignored";
