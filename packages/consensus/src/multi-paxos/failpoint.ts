/**
 * Deliberate bugs behind a test-only switch: the tests must catch every one (docs/testing.md). Each is a one-line
 * branch where the rule is enforced. No configuration enables them.
 */
export type MultiPaxosFailpoint =
  | "own-value-although-one-was-reported"
  | "accept-not-durable"
  | "leader-counts-itself-early"
  | "ballot-without-node";
