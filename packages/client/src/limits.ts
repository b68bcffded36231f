/** The fixed limits of a client. */

/**
 * The maximum number of batches in flight per session. Sixteen hide the server's fsync even if it takes ten times as
 * long as a round trip.
 */
export const batchesInFlightMax = 16;

/**
 * The maximum number of single requests in flight, in addition to the batches. Each transaction, and each change under
 * an idempotency key, is alone in its batch. One over several shards takes several round trips of their logs.
 */
export const aloneInFlightMax = 256;

/**
 * The maximum number of operations in a batch: about what a server applies in a millisecond. Larger batches only add
 * latency.
 */
export const operationsPerBatchMax = 1024;

/** The maximum number of complete commands that share a batch. Each is about four times the work of an addition. */
export const pipelinedPerBatchMax = 256;

/** The maximum number of operations in one transaction, including its conditions. This is the server's limit. */
export const transactionOperationsMax = 16_384;

/** The maximum total size of a transaction's words. One record of a shard's log holds a mebibyte. */
export const transactionBytesMax: number = 768 * 1024;

/** A batch is closed at this size, so that it stays far below the server's limits for commands and records. */
export const batchBodyBytesMax: number = 256 * 1024;

/**
 * A batch is also closed at this number of words, so that together its calls name no more keys than one request may.
 */
export const batchWordsMax = 16_384;

/**
 * The longest value that a server stores, and the most words in a request. Far beyond these, it would close the
 * connection.
 */
export const wordBytesMax: number = 1024 * 1024;
export const requestWordsMax = 131_072;

/** The longest key that a server stores. Checked here, because the server would refuse the whole batch. */
export const keyBytesMax = 65_535;

/** The maximum memory for unanswered operations, and the cost of each besides its key (words, promise, batch). */
export const bytesOpenMax: number = 64 * 1024 * 1024;
export const operationOverheadBytes = 256;

/** The maximum of the option `sessions`. More sessions would only make the batches smaller. */
export const sessionsMax = 64;
