/** The limits of the RESP server and of history requests, each with its reason. */

const kibibyte = 1024;
const mebibyte = 1024 * kibibyte;

export interface RespServerLimits {
  /**
   * The number of commands of one connection that may wait for the log. The rest of a longer pipeline waits in the
   * socket.
   */
  readonly pendingCommandsMax: number;
  /**
   * The size of a connection's unsent replies above which the server reads no more commands from it. It is much more
   * than the replies of one turn.
   */
  readonly outputPauseBytes: number;
  /**
   * Replaces `outputPauseBytes` while memory is available. Without it, a client that sends all its commands before it
   * reads a reply would wait forever. It is enough for four million replies to INCR.
   */
  readonly outputHeldBytesMax: number;
  /** The size of unsent replies at which a slow client is disconnected (Redis: client-output-buffer-limit). */
  readonly outputBytesMax: number;
  /**
   * The number and the size of the commands of one MULTI. Together they are one record, which engines limit to 1 MiB by
   * default.
   */
  readonly queuedCommandsMax: number;
  readonly queuedBytesMax: number;
  /**
   * The size of the replies in one MULTI that the connection builds itself, such as those of INFO. ECHO can produce as
   * much.
   */
  readonly transactionRepliesBytesMax: number;
  /** The number of keys that one connection may WATCH. */
  readonly watchedKeysMax: number;
  /** The time that a command waits for an overloaded replica before it is refused. */
  readonly overloadWaitMs: number;
  /** The time that close() waits for pending replies. */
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

/**
 * The maximum size of a pattern that no step budget covers: in PSUBSCRIBE, CONFIG GET and COMMAND LIST. The cost of a
 * match is up to the pattern's length times the name's, which is tens of milliseconds for the longest key.
 */
export const patternBytesMax = 256;

/** The maximum number of words in one command, and in all commands of a MULTI. */
export const requestWordsMax = 131_072;

/** The maximum number of operations in one Q.BATCH. The SDK never sends more. */
export const batchOperationsMax = 1_024;

/**
 * The maximum number of conditions and operations in one transaction. It is enough for an audit of a few thousand
 * accounts.
 */
export const transactionOperationsMax = 16_384;

/**
 * The number of connections that may wait to be accepted, for example when all clients of a deployment start together.
 * The system may have a lower limit.
 */
export const connectionBacklog = 4_096;

/**
 * The maximum number of names or patterns in a command about the server (COMMAND DOCS, CONFIG GET), because each has a
 * long reply.
 */
export const namesMax = 256;

/** The default time for which the outcome of an idempotency key is stored. */
export const idempotencyRetentionMs: number = 24 * 60 * 60 * 1000;

/** The default lifetime of an SDK session. */
export const sessionLifetimeMsDefault: number = 10 * 60 * 1000;
/** The maximum lifetime of an SDK session. */
export const sessionLifetimeMsMax: number = 7 * 24 * 60 * 60 * 1000;

/**
 * An upper bound on the difference between two nodes' clocks. One node may create a session, and another get its
 * requests.
 */
export const clocksDifferMsMax = 60_000;

/** The number of databases, which is the default of Redis. */
export const databaseCount = 16;

/**
 * The number of bytes that a connection may send before it has logged in; a handshake needs a few hundred. This also
 * limits its unread replies, and the number of tokens that it can try.
 */
export const unauthenticatedBytesMax: number = 64 * kibibyte;

/** The memory of an idle connection: its objects and first buffers. */
export const connectionBytes: number = 16 * 1024;

/** The number of bytes that count as one more command when connections take turns. */
export const bytesPerCommand = 32;

/**
 * The number and total size of the scripts from EVAL that a connection remembers for EVALSHA. An application has a few
 * dozen.
 */
export const connectionScriptsMax = 1_000;
export const connectionScriptBytesMax: number = mebibyte;

/**
 * The total size of the script texts that the EVALSHAs of one MULTI carry to the shards. Any further EVALSHA needs a
 * script that the shards have stored.
 */
export const carriedScriptBytesMax: number = 256 * kibibyte;

/**
 * The total size of the scripts that the SCRIPT LOADs of one MULTI compile. The longest script fits.
 */
export const loadedScriptBytesMax: number = 256 * kibibyte;

export const lookBackMsDefault: number = 7 * 86_400_000;
export const changesDefault = 50;
export const changesMax = 10_000;
