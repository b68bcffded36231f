/**
 * The limits on a script besides its steps (`Budget` in core). They must be equal on all replicas, because they decide
 * whether a script fails.
 */
export interface LuaLimits {
  /** The maximum total length of all strings that a script creates. */
  readonly bytes: number;
  /** The maximum JavaScript stack that running calls may need, in levels of at most 140 bytes in unoptimized code. */
  readonly depth: number;
}

export const luaLimits: LuaLimits = {
  bytes: 16 * 1024 * 1024, // Twice the longest reply.
  depth: 2_400, // About 200 nested plain calls, and a third of the stack of a Node.js process.
};

/** The maximum number of values that `unpack` and similar functions return (Lua's LUAI_MAXCSTACK). */
export const resultsMax = 8_000;

/** The most names, numbers, strings and symbols of a script. Compiling them takes most of the steps of a request. */
export const tokensMax = 65_536;
