/** Deliberate bugs that only tests switch on. The simulator must find every one of them. */

export type CounterFailpoint =
  | "duplicate-record-applied"
  | "fold-past-bound"
  | "expired-session-reregistered"
  | "once-entry-not-stored"
  /** Changes under an idempotency key are remembered no longer than refusals. */
  | "success-forgotten-as-refusal"
  | "expire-lazily-on-read"
  | "bounds-lost-on-set"
  | "snapshot-without-sessions"
  | "snapshot-without-idempotency"
  | "writer-gap-accepted"
  | HoldFailpoint
  | LockFailpoint
  | "snapshot-without-rules"
  /** A counter that a command creates has no rule. */
  | "rules-ignore-absent-keys"
  | ScriptFailpoint
  | SplitFailpoint
  /** Counters do not look for their rule again when the list has changed. */
  | "counters-remember-old-rules"
  | TransactionFailpoint
  | UserFailpoint;

/** Bugs in what keeps users apart. */
export type UserFailpoint =
  /** A session that an admin has ended begins anew with its next batch. */
  | "ended-session-reregistered"
  /** A command that has waited for a transaction runs without the limits of its user. */
  | "waiting-command-loses-limits";

/** Bugs in holds. */
export type HoldFailpoint =
  /** Others can take what is held. */
  | "held-amount-not-reserved"
  /** What an expired hold has taken never comes back. */
  | "expired-hold-keeps-amounts"
  /** What is booked stays held too. */
  | "settled-hold-keeps-amounts"
  /** A hold has a part in a later counter with the same key. */
  | "hold-knows-only-the-key"
  /** Settling an expired hold does not look whether there is room. */
  | "late-settle-without-room"
  | "snapshot-without-holds";

/** Bugs in locks. */
export type LockFailpoint =
  /** A lock is given to the next before its holder has lost it. */
  | "lock-with-two-owners"
  | "last-waiter-first"
  /** A request that waits gets the token of the one before it. */
  | "token-given-twice"
  | "fence-accepts-any-token"
  /** A token is accepted until somebody else has the lock. */
  | "fence-ignores-lost-leases"
  | "no-lock-delay"
  | "snapshot-without-tokens"
  /** After a restore, tokens begin where they were at the time of the backup. */
  | "restore-repeats-tokens";

/** Bugs in transactions over shards. */
export type TransactionFailpoint =
  /** Additions ignore reservations. */
  | "escrow-ignores-reservations"
  /** An addition that does not fit is refused at once, although the open transactions on its counter may fail. */
  | "reservation-refuses-addition"
  /** A finish leaves the branch as it was, so that the next one applies it again. */
  | "finish-applied-twice"
  /** A participant aborts by itself when the deadline has passed. */
  | "participant-aborts-alone"
  | "snapshot-without-reservations"
  /** A command runs when the claims allow it, before others that wait. */
  | "line-overtaken"
  | "reserved-key-expires";

/** Bugs in splits of a shard. */
export type SplitFailpoint =
  /** A record that was sent before the split is applied after it. */
  | "older-epoch-applied"
  /** The new shard does not know which requests were done. */
  | "split-forgets-requests"
  /** An entry that changes after it was copied ahead is not copied again. */
  | "split-misses-changes"
  /** Reservations of transactions stay in the old shard. */
  | "split-keeps-reservations";

/** Bugs in scripts and rate limiters. */
export type ScriptFailpoint =
  | "snapshot-without-scripts"
  /** The new shard does not know the scripts of the old one. */
  | "split-forgets-scripts"
  /** A rate limiter lets one request more through. */
  | "throttle-admits-one-more";
