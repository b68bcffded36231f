/**
 * Deliberate bugs behind a test-only switch: the simulator must catch every one (docs/testing.md). No configuration
 * enables them; only a test that opens the log itself can set one.
 */
export type LogFailpoint =
  | "acknowledge-before-sync"
  | "torn-tail-rule-in-mid-file"
  | "fsync-error-retried"
  | "directory-not-synced"
  /** Recovery treats a replaced suffix as live. */
  | "truncation-forgotten-at-recovery"
  /** A read returns any record with the expected index, even if it was overwritten. */
  | "overwritten-record-read"
  /** The records are written first, and the hard state of the same write follows in a separate frame. */
  | "write-split-in-two-frames"
  /** A restarted log keeps the old records from its new start on. */
  | "restart-keeps-old-records"
  /** A log that ends too early is accepted as complete. */
  | "synced-end-ignored"
  /** A start syncs the end of the log without rewriting it, which has no effect after a failed sync. */
  | "found-end-only-synced";
