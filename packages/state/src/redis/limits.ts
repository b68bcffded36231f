/** The limits of the arguments of commands, each with its reason. */

const kibibyte = 1024;
const mebibyte = 1024 * kibibyte;

/**
 * The maximum size of a key. Redis allows 512 MB, but counters have short names, and every key is kept in memory and
 * repeated in each record.
 */
export const keyBytesMax: number = 64 * kibibyte;

/** The maximum size of a value that is not an integer. */
export const valueBytesMax: number = mebibyte;

/**
 * The maximum number of keys in one command, and in all commands of a MULTI. Other clients wait about 8 µs for each new
 * key, or 20 µs in a transaction over shards. A single shard has the same limit, so that a split does not change what
 * is accepted.
 */
export const requestKeysMax = 16_384;

/**
 * The maximum total size of the repeated keys in one request. The name of a field contains the key of its hash, so a
 * command with many fields repeats that key: a request of one megabyte could otherwise take eight gigabytes.
 */
export const repeatedKeyBytesMax: number = 8 * mebibyte;
/** The minimum size that a repeated key counts as, so that a request cannot have more fields than it may have keys. */
export const repeatedKeyBytesMin: number = repeatedKeyBytesMax / requestKeysMax;

/**
 * The maximum number of keys that one SCAN checks, regardless of its COUNT. That takes tens of milliseconds, during
 * which other clients wait.
 */
export const scanCountMax = 10_000;

/** The maximum expiry. Its sum with log time is still exact in a double. */
export const expiryMsMax: number = 2 ** 52;

/** The maximum size of a channel's name. Each pattern of each subscriber may be matched against it. */
export const channelBytesMax: number = 4 * kibibyte;

/** The maximum size of a published message. Several must fit into the queue of a subscriber on a busy node. */
export const messageBytesMax: number = 64 * kibibyte;
