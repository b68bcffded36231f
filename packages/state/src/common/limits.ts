/** The limits of the state machine. They decide outcomes, so they must be equal on all replicas of a shard. */

export interface MachineLimits {
  /** Live keys in all databases. One more gets OVERLOADED. */
  readonly keysMax: number;
  /**
   * Total size of live keys, byte strings and idempotency keys. A command that would exceed it gets OVERLOADED. Only
   * the idempotency key of the command itself may exceed it.
   */
  readonly storedBytesMax: number;
  /**
   * Entries that end at the start of one record: expired keys, sessions, idempotency keys and others. The next records
   * end the rest.
   */
  readonly expiriesPerRecordMax: number;
  /** Entries that a small FLUSHDB removes from memory itself. The replica sweeps the others later. This limit decides no outcome. */
  readonly flushedAtOnceMax: number;
  /** Longest key in bytes. A longer one gets KEY_TOO_LARGE. */
  readonly keyBytesMax: number;
  /** Longest value in bytes. A longer one gets VALUE_TOO_LARGE. */
  readonly valueBytesMax: number;
  /** Size of the outcome of one logged command. A larger one gets VALUE_TOO_LARGE, and nothing is done. */
  readonly outcomeBytesMax: number;
  /** Size of the reply to a read that is not logged. A larger one gets VALUE_TOO_LARGE. */
  readonly readBytesMax: number;
  /** Fields of a hash that HGETALL, HKEYS and HVALS read. For a larger hash they get VALUE_TOO_LARGE, and HSCAN reads it. */
  readonly hashFieldsReadMax: number;
  /** Steps of one request, with all its scripts and patterns: see budget.ts. More get TOO_MANY_STEPS. */
  readonly requestStepsMax: number;
  /** Live idempotency entries. */
  readonly idempotencyEntriesMax: number;
  /** Total size of stored outcomes that are arrays or byte strings. One reply may exceed it. */
  readonly idempotencyOutcomeBytesMax: number;
  /** Longest idempotency key in bytes. */
  readonly idempotencyIdBytesMax: number;
  /** How long a refusal is stored, if the command allows to forget it. */
  readonly idempotencyRefusalRetentionMs: number;
  /** How far the time of an idempotency key may be ahead of log time. The entry is stored longer by this. */
  readonly idempotencyBornAheadMaxMs: number;
  /** Holds that are open, or ended so shortly ago that their ids are remembered. One more gets OVERLOADED. */
  readonly holdsMax: number;
  /** Longest id and longest owner of a hold, in bytes. */
  readonly holdNameBytesMax: number;
  /** Counters of one hold. */
  readonly holdCountersMax: number;
  /** How far ahead the end of a hold may be. */
  readonly holdLifetimeMaxMs: number;
  /** How long the id of a hold is remembered after its end, and how long an expired one can still be settled. */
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
  readonly lockPlacesMax: number;
  /** How long a command waits for a lock before it is told to ask again. */
  readonly lockAnswerMs: number;
  /** How long a waiter keeps its place while its client's node does not ask. */
  readonly lockAbsenceMs: number;
  /** Live sessions. */
  readonly sessionsMax: number;
  readonly sessionIdBytesMax: number;
  /** How far ahead a session's expiry may be. */
  readonly sessionLifetimeMaxMs: number;
  /** Replies of one session that the client has not acknowledged. */
  readonly sessionRepliesMax: number;
  /** Size of these replies of one session. One reply may exceed it. */
  readonly sessionReplyBytesMax: number;
  /** Size of these replies of all sessions. One reply may exceed it. */
  readonly sessionsReplyBytesMax: number;
  /** Nodes that have ever written a record. */
  readonly writersMax: number;
  /** Transactions over shards with reservations, outcomes or decisions here. */
  readonly transactionsMax: number;
  /** Size of their outcomes. One transaction may exceed it. */
  readonly transactionBytesMax: number;
  /** How far the deadline of a transaction may be ahead of log time. Its end is remembered until then. */
  readonly transactionLifetimeMaxMs: number;
  /** How long a command waits for keys that transactions claim, in log time. Then it gets CONFLICT. */
  readonly waitingMsMax: number;
  /** Commands that wait at the same time. One more gets OVERLOADED. */
  readonly waitingCommandsMax: number;
  /** Size of waiting commands. One may exceed it. */
  readonly waitingBytesMax: number;
}

const hourMs = 3_600_000;

export const defaultLimits: MachineLimits = {
  keysMax: 20_000_000, // About 2 GB of memory with short keys. A shard of this size should be split.
  storedBytesMax: 8 * 1024 ** 3, // 400 bytes for each of keysMax. Without it, long keys and texts could need 21 TB.
  expiriesPerRecordMax: 50_000, // About 50 ms for keys, up to 300 ms for holds. If a million keys expire at once, other commands continue in between.
  flushedAtOnceMax: 10_000, // Some milliseconds.
  keyBytesMax: 65_535, // The name of a field has two bytes for the length of its key. A longer key is a mistake.
  valueBytesMax: 1024 * 1024, // Values are counters and small strings.
  outcomeBytesMax: 64 * 1024 * 1024, // An outcome is in memory, and may be stored, as a whole.
  readBytesMax: 64 * 1024 * 1024, // As outcomeBytesMax: an MGET may name one long value a million times.
  hashFieldsReadMax: 100_000, // About 100 ms, in which the event loop does nothing else.
  requestStepsMax: 1_000_000, // At most about 100 ms, in which the node does nothing else.
  idempotencyEntriesMax: 20_000_000, // A day of 230 keyed requests a second.
  idempotencyOutcomeBytesMax: 512 * 1024 * 1024, // Replies of transactions and GETs. Those of additions cost nothing here.
  idempotencyIdBytesMax: 255, // As long as the Idempotency-Key header that payment services accept.
  idempotencyRefusalRetentionMs: 60_000, // Copies of the request arrive earlier, and customers can soon buy what is in stock again.
  idempotencyBornAheadMaxMs: 24 * hourMs, // Clocks are wrong by less, and the memory stays limited.
  holdsMax: 10_000_000, // 2,700 a second, each remembered for an hour. About 2 GB.
  holdNameBytesMax: 255, // As idempotencyIdBytesMax.
  holdCountersMax: 128, // The lines of a large basket.
  holdLifetimeMaxMs: 366 * 24 * hourMs, // A reservation for next year. A forgotten hold comes back at all.
  holdRetentionMs: hourMs, // Payments arrive within minutes after the customer has been sent away.
  lockNameBytesMax: 255, // As holdNameBytesMax.
  lockTimeMaxMs: 24 * hourMs, // A lock that nobody renews for a day is forgotten.
  lockHoldersMax: 10_000, // The processes of a large service. A change of the lock looks at all of them.
  lockWaitersMax: 10_000, // The same.
  lockPlacesMax: 1_000_000, // About 300 MB.
  lockAnswerMs: 2_000, // Less than a replica lets its callers wait; and a server that stops waits for its commands.
  lockAbsenceMs: 3_000, // A client finds another node in this time. Longer, and a lock would often go to clients that have died.
  sessionsMax: 100_000, // One per client process, a week each.
  sessionIdBytesMax: 255,
  sessionLifetimeMaxMs: 7 * 24 * hourMs,
  sessionRepliesMax: 1_024, // Batches that a client has in progress. More would be a bug in the client.
  sessionReplyBytesMax: 16 * 1024 * 1024, // A window of 1,024 batches at 16 KiB each.
  sessionsReplyBytesMax: 512 * 1024 * 1024, // Every session at 5 KiB, or 32 of them at their own limit.
  writersMax: 65_536, // Nodes are numbered by the cluster, not by clients.
  transactionsMax: 200_000, // 10,000 a second, each remembered until a deadline of some seconds has passed.
  transactionBytesMax: 256 * 1024 * 1024, // Four of the longest possible replies.
  // More than any coordinator needs. The time of a shard that a node with a wrong clock has bootstrapped is behind at first.
  transactionLifetimeMaxMs: 24 * hourMs,
  waitingMsMax: 5_000, // If a coordinator dies, its transactions end earlier: 2 s after their deadline.
  waitingCommandsMax: 100_000, // The writes of some seconds to one key.
  waitingBytesMax: 64 * 1024 * 1024, // As much as a replica queues before it refuses commands.
};
