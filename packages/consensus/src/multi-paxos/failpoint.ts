/**
 * Deliberate bugs behind a test-only switch: the tests must catch every one (docs/testing.md). Each is a one-line
 * branch where the rule is enforced. No configuration enables them.
 */
export type MultiPaxosFailpoint =
  | "own-value-although-one-was-reported"
  | "no-noop-fill"
  | "promise-not-durable"
  | "accept-not-durable"
  | "leader-counts-itself-early"
  | "trimmed-acceptor-says-empty"
  | "accepts-below-promise"
  | "ballot-without-node"
  | "stale-higher-slots-kept"
  | "barrier-without-quorum"
  | "barrier-reused"
  | "read-before-recovered"
  | "phase-1-quorum-too-small"
  | "phase-1-takes-half-an-answer"
  | "reported-lower-ballot-wins"
  | "seal-forgotten-in-phase-1"
  | "chosen-in-another-ballot"
  | "install-forgets-accepted"
  | "proposes-behind-seal";
