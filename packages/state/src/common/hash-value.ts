/** Stands for the value of a hash. It is recognized by identity, so no byte string of a client is this one. */
export const hashValue: Uint8Array = new Uint8Array(0);
