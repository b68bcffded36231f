/**
 * Deliberate bugs behind a test-only switch: the simulator must catch every one (docs/testing.md). Each is a one-line
 * branch where the rule is enforced. No configuration enables them.
 */
export type RaftFailpoint =
  | "acknowledge-before-persist"
  | "leader-counts-itself-early"
  | "commit-old-term-by-counting"
  | "vote-ignores-log"
  | "two-votes-per-term"
  | "read-without-quorum"
  | "seal-not-final"
  | "change-before-own-term-commit";
