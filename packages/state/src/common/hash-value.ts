/**
 * The placeholder value of a hash. It is compared by identity, so no byte string of a client can be mistaken for it.
 */
export const hashValue: Uint8Array = new Uint8Array(0);
