/**
 * Deliberate bugs behind a test-only switch: the simulator must catch every one (docs/testing.md). No configuration
 * enables them; only a test that opens the log itself can set one.
 */
export type LogFailpoint = "acknowledge-before-sync" | "directory-not-synced";
