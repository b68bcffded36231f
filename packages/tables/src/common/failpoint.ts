/** Deliberate bugs that only tests switch on. The simulator must find every one of them. */

export type CounterFailpoint =
  | "once-entry-not-stored"
  | "bounds-lost-on-set"
  | "writer-gap-accepted"
  | HoldFailpoint
  | LockFailpoint
  | ScriptFailpoint
  | SplitFailpoint
  /** Counters do not look up their rule again after the rules have changed. */
  | "counters-remember-old-rules"
  | TransactionFailpoint
  | UserFailpoint;

/** Bugs in the isolation of users. */
export type UserFailpoint =
  /** A command that has waited for a transaction runs without the limits of its user. */
  "waiting-command-loses-limits";

/** Bugs in holds. */
export type HoldFailpoint =
  /** Other commands can take a held amount. */
  | "held-amount-not-reserved"
  /** An expired hold never returns its amounts. */
  | "expired-hold-keeps-amounts"
  /** A settled hold's amounts are added to the values, but also stay held. */
  | "settled-hold-keeps-amounts"
  /** A hold affects a later counter with the same key. */
  | "hold-knows-only-the-key"
  /** Settling an expired hold does not check that its amounts still fit. */
  | "late-settle-without-room"
  /** A hold on a missing counter is booked in the window in which it is settled. */
  | "hold-moves-to-next-window"
  /** Holds that come after the end of a grant keep it alive. */
  | "new-hold-keeps-ended-grant"
  | "grant-id-forgotten"
  | "snapshot-without-holds";

/** Bugs in locks. */
export type LockFailpoint = "lock-with-two-owners" | "fence-accepts-any-token";

/** Bugs in transactions over shards. */
export type TransactionFailpoint =
  /** Additions ignore reservations. */
  "escrow-ignores-reservations";

/** Bugs in splits of a shard. */
export type SplitFailpoint =
  /** A record that was sent before the split is applied after it. */
  "older-epoch-applied";

/** Bugs in scripts, messages and rate limiters. */
export type ScriptFailpoint =
  /** The new shard does not know the scripts of the old one. */
  | "split-forgets-scripts"
  /** A shard takes the changes of a script that ran on another image of the key. */
  | "stale-image-accepted"
  /** A script over shards does not see the minimum of a counter. */
  | "image-without-minimum"
  /** A branch publishes its messages when it is prepared, instead of when it commits. */
  | "prepare-publishes"
  /** A rate limiter admits one request too many. */
  | "throttle-admits-one-more";
