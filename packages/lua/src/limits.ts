/** How much a script may take, besides steps (../budget.ts). Equal on all replicas, because they decide whether it fails. */
export interface LuaLimits {
  /** Length of all strings that it makes. */
  readonly bytes: number;
  /** The host's stack that running calls may need, in levels of at most 140 bytes in code that is not optimized. */
  readonly depth: number;
}

export const luaLimits: LuaLimits = {
  bytes: 16 * 1024 * 1024, // Twice the longest reply.
  depth: 2_400, // About 240 plain calls inside each other, and a third of the stack of a Node.js process.
};
