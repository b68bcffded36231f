/** The limits of the RESP server, each with its reason. */

const kibibyte = 1024;
const mebibyte = 1024 * kibibyte;

export interface RespServerLimits {
  /** Commands of one connection that wait for the log. The rest of a longer pipeline waits in the socket. */
  readonly pendingCommandsMax: number;
  /**
   * Unsent replies of a connection; above it, the server reads no more commands from it. Much more than the replies of
   * one turn.
   */
  readonly outputPauseBytes: number;
  /**
   * The same limit while memory is available. Without it, a client that sends all its commands before it reads a reply
   * would wait for ever. Enough for four million replies to INCR.
   */
  readonly outputHeldBytesMax: number;
  /** Unsent replies after which a slow client is disconnected (Redis: client-output-buffer-limit). */
  readonly outputBytesMax: number;
  /** Commands of one MULTI, and their size. Together they are one record, which engines limit to 1 MiB by default. */
  readonly queuedCommandsMax: number;
  readonly queuedBytesMax: number;
  /** Size of the replies in one MULTI that the connection makes itself, such as INFO. ECHO can ask for as much. */
  readonly transactionRepliesBytesMax: number;
  /** Keys that one connection may WATCH. */
  readonly watchedKeysMax: number;
  /** How long a command waits for an overloaded replica. Then it is refused. */
  readonly overloadWaitMs: number;
  /** How long close() waits for pending replies. */
  readonly closeWaitMs: number;
}

export const respServerLimits: RespServerLimits = {
  pendingCommandsMax: 16_384,
  outputPauseBytes: 256 * kibibyte,
  outputHeldBytesMax: 48 * mebibyte,
  outputBytesMax: 64 * mebibyte,
  queuedCommandsMax: 16_384,
  queuedBytesMax: 16 * mebibyte,
  transactionRepliesBytesMax: 16 * mebibyte,
  watchedKeysMax: 1_024,
  overloadWaitMs: 5_000,
  closeWaitMs: 5_000,
};

/** Redis allows 512 MB. Names of counters are shorter, and every key is in memory and in each record. */
export const keyBytesMax: number = 64 * kibibyte;

/** For values that are not integers. */
export const valueBytesMax: number = mebibyte;

/**
 * Patterns that no budget of steps pays for: those of PSUBSCRIBE, CONFIG GET and COMMAND LIST. Matching takes up to the
 * length of the pattern times that of the name, which is some ten milliseconds for the longest key.
 */
export const patternBytesMax = 256;

/** Words of one command, and of all commands of a MULTI. */
export const requestWordsMax = 131_072;

/**
 * Keys of one command, and of all commands of a MULTI. Others wait about 8 µs for each new one, and 20 µs in a transaction over
 * shards. One shard has the same limit, so that a split does not change what is accepted.
 */
export const requestKeysMax = 16_384;

/**
 * The name of a field contains the key of its hash, so a command with many fields repeats that key. This limits the
 * size of the repetitions: a request of one megabyte could otherwise take eight gigabytes.
 */
export const repeatedKeyBytesMax: number = 8 * mebibyte;
/** A shorter key counts as this long, so a request has no more fields than it may have keys. */
export const repeatedKeyBytesMin: number = repeatedKeyBytesMax / requestKeysMax;

/** Operations of one Q.BATCH. The SDK never sends more. */
export const batchOperationsMax = 1_024;

/** Conditions and operations of one transaction. Enough for an audit of some thousand accounts. */
export const transactionOperationsMax = 16_384;

/**
 * Connections that wait to be accepted, for example when all clients of a deployment start together. The system may
 * have a lower limit.
 */
export const connectionBacklog = 4_096;

/** Keys that one SCAN checks, whatever its COUNT. This takes some ten milliseconds, in which other clients wait. */
export const scanCountMax = 10_000;

/** Names or patterns in one command about the server (COMMAND DOCS, CONFIG GET), because each has a long reply. */
export const namesMax = 256;

/** Milliseconds of an expiry. The sum with log time is still exact in a double. */
export const expiryMsMax: number = 2 ** 52;

/** How long the outcome of an idempotency key is stored, by default. */
export const idempotencyRetentionMsDefault: number = 24 * 60 * 60 * 1000;

/** Lifetime of an SDK session: the default, and the maximum. */
export const sessionLifetimeMsDefault: number = 10 * 60 * 1000;
export const sessionLifetimeMsMax: number = 7 * 24 * 60 * 60 * 1000;

/**
 * More than the difference between the clocks of two nodes. One may have created the session, and another gets the
 * request.
 */
export const clocksDifferMsMax = 60_000;

/** Number of databases, as in Redis by default. */
export const databaseCount = 16;

/**
 * Bytes that a connection may send until it has logged in: a handshake has some hundred. This also limits its unread replies,
 * and how many tokens it can try.
 */
export const unauthenticatedBytesMax: number = 64 * kibibyte;

/** Memory of an idle connection: its objects and first buffers. */
export const connectionBytes: number = 16 * 1024;

/** This many bytes count as one more command when connections take turns. */
export const bytesPerCommand = 32;

/** Scripts from EVAL that a connection remembers for its EVALSHA, and the length of their texts. An application has some dozens. */
export const connectionScriptsMax = 1_000;
export const connectionScriptBytesMax: number = mebibyte;

/** Texts that the EVALSHAs of one MULTI carry to the shards. Further ones need a script that the shards have stored. */
export const carriedScriptBytesMax: number = 256 * kibibyte;

/** Texts that the SCRIPT LOADs of one MULTI compile: as much as the steps of one request pay for. */
export const loadedScriptBytesMax: number = 80 * kibibyte;
