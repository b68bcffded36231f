/**
 * Limits of the messages between nodes. The encoder throws InvariantViolation beyond them, because callers must stay
 * below. The decoder refuses such messages before it allocates memory.
 */

/**
 * The maximum size of a frame, header included. Larger than any batch of records and any snapshot chunk; a network
 * buffers a few of these per peer.
 */
export const peerFrameBytesMax: number = 16 * 1024 * 1024;

/** Entries in one AppendEntries or Forward: limits a frame of tiny entries to some MiB of objects. */
export const peerEntriesMax = 65_536;

/**
 * Size of an encoded group state, which every segment head of the write-ahead log repeats for every group. The largest
 * configuration (`membersMax` of consensus) takes two thirds.
 */
export const groupStateBytesMax = 1024;

/**
 * Size of the data in one SnapshotChunk: copied and checked within a few milliseconds, so that heartbeats are not
 * delayed.
 */
export const snapshotChunkBytesMax: number = 4 * 1024 * 1024;

/**
 * Size of the body of one ShardRequest, and of the data of one ShardReply: the largest record of a replica fits, and a
 * network buffers a few of these per peer.
 */
export const forwardedBytesMax: number = 8 * 1024 * 1024;

/** Size of the body of one message about events: the full queue of a reader fits. */
export const eventsBytesMax: number = 12 * 1024 * 1024;

/** Size of an engine's description of where its log continues: a log start, or the equivalent of another engine. */
export const logStartBytesMax: number = 4096;

/** Hashes in one StateHashes: the newest are enough, and it is sent once per second. */
export const stateHashesMax = 64;

/** Random ids (clusters, streams, transfers) are below this: exact as numbers, six bytes. */
export const randomIdEnd: number = 2 ** 48;
