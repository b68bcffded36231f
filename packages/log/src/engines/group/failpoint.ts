/**
 * Deliberate bugs of the consensus groups behind a test-only switch: the simulator must catch every one
 * (docs/testing.md). No configuration enables them.
 */
export type GroupFailpoint =
  /** Messages that must wait until a persist is durable are sent at once. */
  | "send-after-ignored"
  /** Persists that came too late for a write are acknowledged with it. */
  | "late-persists-acknowledged"
  /** Term and vote are never updated on disk. */
  | "hard-state-not-written"
  /** An append counts as committed once the leader has proposed it. */
  | "append-acknowledged-when-proposed"
  /** A member trims what its own snapshots cover, regardless of the others. */
  | "trim-on-own-checkpoint-only"
  /** `tail` repeats the answer of the last barrier. */
  | "barrier-answer-cached"
  /** The leader proposes forwarded operations in order of arrival. */
  | "forward-order-ignored"
  /** Readers get entries after the seal. */
  | "reader-passes-seal"
  /** A quiesced group ignores all messages. */
  | "sleeps-deaf"
  /** Two members that cannot reach each other find no route through a third. */
  | "no-relays";
