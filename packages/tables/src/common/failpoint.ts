/** Deliberate bugs that only tests switch on. The simulator must find every one of them. */
export type CounterFailpoint =
  | "once-entry-not-stored"
  | "bounds-lost-on-set"
  | "writer-gap-accepted"
  /** Settling an expired hold does not check that its amounts still fit. */
  | "late-settle-without-room"
  | "grant-id-forgotten"
  /** An admission is judged as if no other pass held an estimate. */
  | "admission-ignores-estimates"
  /** A report books its whole total, and not only the increase. */
  | "report-books-total-again"
  /** A lease that lapses gives back what it has not reported, as other passes do. */
  | "lapsed-lease-released"
  /** An overdue ticket or part of a shared limit is told that its pass does not exist. */
  | "lost-follow-not-recovered"
  | "snapshot-without-holds"
  | "lock-with-two-owners"
  /** Additions ignore the reservations of transactions over shards. */
  | "escrow-ignores-reservations"
  /** A record that was sent before a split is applied after it. */
  | "older-epoch-applied"
  /** The new shard does not know the scripts of the old one. */
  | "split-forgets-scripts"
  /** A shard takes the changes of a script that ran on another image of the key. */
  | "stale-image-accepted"
  /** A branch publishes its messages when it is prepared, instead of when it commits. */
  | "prepare-publishes"
  /** A command that has waited for a transaction runs without the limits of its user. */
  | "waiting-command-loses-limits";
