/** The limits of the state machine. They decide outcomes, so they must be equal on all replicas of a shard. */

export interface MachineLimits {
  /** Live keys in all databases. One more gets OVERLOADED. */
  readonly keysMax: number;
  /** Total size of live keys, byte strings, holds and locks. A command that would exceed it gets OVERLOADED. */
  readonly storedBytesMax: number;
  /**
   * Entries of each table that end at the start of one record: expired keys, sessions and others. A hold counts as
   * several. The next records end the rest.
   */
  readonly expiriesPerRecordMax: number;
  /**
   * Entries that a small FLUSHDB removes from memory itself. The replica sweeps the others later. This limit decides no
   * outcome.
   */
  readonly flushedAtOnceMax: number;
  /** Longest key in bytes. A longer one gets KEY_TOO_LARGE. */
  readonly keyBytesMax: number;
  /** Longest value in bytes. A longer one gets VALUE_TOO_LARGE. */
  readonly valueBytesMax: number;
  /** Size of the outcome of one logged command. A larger one gets VALUE_TOO_LARGE, and nothing is done. */
  readonly outcomeBytesMax: number;
  /** Size of the reply to a read that is not logged. A larger one gets VALUE_TOO_LARGE. */
  readonly readBytesMax: number;
  /**
   * Fields of a hash that HGETALL, HKEYS and HVALS read. For a larger hash they get VALUE_TOO_LARGE, and HSCAN reads
   * it.
   */
  readonly hashFieldsReadMax: number;
  /** Members of one set or sorted set. One more gets VALUE_TOO_LARGE. */
  readonly membersMax: number;
  /** Longest member in bytes. A longer one gets VALUE_TOO_LARGE. */
  readonly memberBytesMax: number;
  /** The size above which a page of a set or sorted set is split. A set of up to twice this size is one value. */
  readonly setPageBytes: number;
  /**
   * Steps of one request, with all its scripts and patterns: see budget.ts. A request that needs more gets
   * TOO_MANY_STEPS. This is the default of a node's setting, which each record carries.
   */
  readonly requestStepsMax: number;
  /** Longest idempotency key in bytes. */
  readonly idempotencyIdBytesMax: number;
  /** The retention of a refusal, if the command allows refusals to be forgotten. */
  readonly idempotencyRefusalRetentionMs: number;
  /**
   * The most that the time in an idempotency key may be ahead of log time. Its entry is kept longer by the same amount.
   */
  readonly idempotencyBornAheadMaxMs: number;
  /** Open holds. One more gets OVERLOADED. */
  readonly holdsMax: number;
  /** Longest id and longest owner of a hold, in bytes. */
  readonly holdNameBytesMax: number;
  /** Counters of one hold. */
  readonly holdCountersMax: number;
  /** Total size of the keys of one hold. */
  readonly holdKeyBytesMax: number;
  /** The longest lifetime of a hold. */
  readonly holdLifetimeMaxMs: number;
  /** The time after the end of a hold during which its id is remembered, and an expired hold can still be settled. */
  readonly holdRetentionMs: number;
  /** Longest name and longest owner of a lock, in bytes. */
  readonly lockNameBytesMax: number;
  /** Longest lease, wait and lock-delay. */
  readonly lockTimeMaxMs: number;
  /** Holders of one lock, if it is shared or has permits. */
  readonly lockHoldersMax: number;
  /** Waiters of one lock. One more gets OVERLOADED. */
  readonly lockWaitersMax: number;
  /** Holders and waiters of all locks. */
  readonly lockContendersMax: number;
  /** The time for which a command waits for a lock before it is told to ask again. */
  readonly lockAnswerMs: number;
  /** The time for which a waiter keeps its place while its client's node does not ask again. */
  readonly lockAbsenceMs: number;
  /** Live sessions. */
  readonly sessionsMax: number;
  readonly sessionIdBytesMax: number;
  /** The longest lifetime of a session. */
  readonly sessionLifetimeMaxMs: number;
  /** Replies of one session that the client has not acknowledged. */
  readonly sessionRepliesMax: number;
  /** Total size of the unacknowledged replies of one session. One reply may exceed it. */
  readonly sessionReplyBytesMax: number;
  /** Total size of the unacknowledged replies of all sessions. One reply may exceed it. */
  readonly sessionsReplyBytesMax: number;
  /** Cross-shard transactions with reservations, outcomes or decisions on this shard. */
  readonly transactionsMax: number;
  /** Total size of the outcomes of cross-shard transactions. One transaction may exceed it. */
  readonly transactionBytesMax: number;
  /** Size of the entries that one prepared transaction changes on this shard. A larger one gets VALUE_TOO_LARGE. */
  readonly branchBytesMax: number;
  /** Size of a transaction with the values that its RENAMEs and scripts copy between slots. */
  readonly copiedBytesMax: number;
  /** Slots with counters, besides that of the id, summed over the holds that one transaction names. */
  readonly holdPartsMax: number;
  /**
   * The most that the deadline of a transaction may be ahead of log time. Its result is remembered until that deadline.
   */
  readonly transactionLifetimeMaxMs: number;
  /** The longest time, in log time, that a command waits for keys with intents. After that it gets ABORTED. */
  readonly waitingMsMax: number;
  /** Commands that wait at the same time. One more gets OVERLOADED. */
  readonly waitingCommandsMax: number;
  /** Size of waiting commands. One may exceed it. */
  readonly waitingBytesMax: number;
}

const hourMs = 3_600_000;

/** A clock that is ahead of log time by no more than this raises no doubt. The clocks of healthy nodes differ by less. */
export const clocksAgreeMsMax = 1_000;

export const defaultLimits: MachineLimits = {
  keysMax: 1_000_000_000, // Ids have 30 bits. The memory of the machine is the real limit: see shortage.ts.
  storedBytesMax: 1024 ** 4, // More than the memory of a machine, as keysMax.
  expiriesPerRecordMax: 250, // About a millisecond. If a million keys expire at once, other commands continue in between.
  flushedAtOnceMax: 10_000, // A few milliseconds.
  keyBytesMax: 65_535, // The name of a field has two bytes for the length of its key. A longer key is a mistake.
  valueBytesMax: 1024 * 1024, // Values are counters and small strings.
  outcomeBytesMax: 16 * 1024 * 1024, // An outcome is copied and hashed in one piece, and must fit into an item of a snapshot.
  readBytesMax: 16 * 1024 * 1024, // As outcomeBytesMax: an MGET may name one long value a million times.
  hashFieldsReadMax: 100_000, // About 100 ms, in which the event loop does nothing else.
  membersMax: 10_000_000, // About a gigabyte, in one slot, which no split can divide.
  memberBytesMax: 16 * 1024, // Members are ids and tokens. A page has at least two.
  setPageBytes: 2_000, // A change copies a page on each level, and each page costs about 300 bytes besides its members.
  requestStepsMax: 2_000_000, // At most about 200 ms. Enough for a limiter whose 20,000 permits end together.
  idempotencyIdBytesMax: 255, // As long as the Idempotency-Key header that payment services accept.
  idempotencyRefusalRetentionMs: 60_000, // Copies of the request arrive earlier, and customers can soon buy what is in stock again.
  idempotencyBornAheadMaxMs: 24 * hourMs, // Clocks are wrong by less, and the memory stays limited.
  holdsMax: 1_000_000_000, // As keysMax.
  holdNameBytesMax: 255, // As idempotencyIdBytesMax.
  holdCountersMax: 128, // The lines of a large basket.
  holdKeyBytesMax: 128 * 1024, // A short command that names only the id of the hold visits them all.
  holdLifetimeMaxMs: 366 * 24 * hourMs, // Allows booking for next year; a forgotten hold still expires.
  holdRetentionMs: hourMs, // A late payment arrives within minutes after the customer's hold has expired.
  lockNameBytesMax: 255, // As holdNameBytesMax.
  lockTimeMaxMs: 24 * hourMs, // A lock that nobody renews for a day is forgotten.
  lockHoldersMax: 10_000, // The processes of a large service. A change of the lock looks at all of them.
  lockWaitersMax: 10_000, // As lockHoldersMax.
  lockContendersMax: 1_000_000, // About 300 MB.
  lockAnswerMs: 2_000, // Below a replica's timeout for callers; also, a stopping server waits for its commands.
  lockAbsenceMs: 3_000, // Enough to find another node. If longer, locks would often go to clients that have died.
  sessionsMax: 100_000, // One per client process, a week each.
  sessionIdBytesMax: 255,
  sessionLifetimeMaxMs: 7 * 24 * hourMs,
  sessionRepliesMax: 1_024, // Batches that a client has in progress. More would be a bug in the client.
  sessionReplyBytesMax: 16 * 1024 * 1024, // A window of 1,024 batches at 16 KiB each.
  sessionsReplyBytesMax: 512 * 1024 * 1024, // Every session at 5 KiB, or 32 of them at their own limit.
  transactionsMax: 200_000, // 10,000 a second, each remembered until a deadline of some seconds has passed.
  transactionBytesMax: 256 * 1024 * 1024, // Sixteen of the longest possible replies.
  branchBytesMax: 16 * 1024 * 1024, // As outcomeBytesMax: they are stored with the outcomes, perhaps in one entry.
  copiedBytesMax: 3 * 1024 * 1024, // On several shards, they are part of one command in the log.
  holdPartsMax: 1_024, // On several shards, each is a stored entry that costs several times as much as a key.
  // More than any coordinator needs, because a shard's log time lags at first if a node with a wrong clock bootstrapped
  // it.
  transactionLifetimeMaxMs: 24 * hourMs,
  waitingMsMax: 5_000, // If a coordinator dies, its transactions end earlier: 2 s after their deadline.
  waitingCommandsMax: 100_000, // A few seconds of writes to one key.
  waitingBytesMax: 64 * 1024 * 1024, // As much as a replica queues before it refuses commands.
};

/**
 * The range of the setting for {@link MachineLimits.requestStepsMax}. The lowest value serves the node's own requests. The
 * highest takes at most about 400 ms, which is less than an election timeout.
 */
export const requestStepsRange = { min: 100_000, max: 4_000_000 } as const;

/** The limits of grants. */
export const grantLimits = {
  /** A new grant, and the end of one, write the whole list of the counter. A grant for each day of half a year fits. */
  perCounterMax: 200,
  /** Room for the ids of payment providers. */
  idBytesMax: 128,
  /** The receipt of each grant has a copy of the key. */
  keyBytesMax: 1_024,
  /** Ten years. A later end is probably in the wrong unit. */
  lifetimeMaxMs: 316_224_000_000,
} as const;

/** The limits of closed windows and customers. */
export const bookLimits = {
  /** The most periods of KEEP, and about the most windows of a key. Those of each day for two years fit. */
  keepMax: 1_000,
  /** The size of a key's closed windows from which nothing may add more than time does: a hold, or a new period. */
  windowBytesMax: 65_536,
  /** Each length that is in use costs a lookup when a counter is created. */
  customerPrefixBytesMax: 64,
  /** The whole name of a customer. The receipt of each new period has a copy. */
  customerBytesMax: 512,
} as const;
