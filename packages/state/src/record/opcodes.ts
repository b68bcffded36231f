/**
 * First bytes of commands that are not operations; the others are in `operations/`.
 *
 * An opcode is never reused or changed, because new code replays old logs. A new one needs a higher feature level.
 */

export const opcodes = {
  once: 2, // A command under an idempotency key.
  session: 3, // A numbered batch of an SDK session.
  transaction: 4, // MULTI … EXEC, Q.TRANSACTION.
  split: 5, // Some slots of the shard go to a new one.
  merge: 127, // A step of a merge of two shards.

  // Steps of a transaction over shards.
  prepare: 6,
  decide: 7,
  resolve: 8,
  attempt: 9,
  preCommit: 10,
  finish: 11,
  complete: 12,
  forget: 13,
  refuse: 14,
  amend: 15,
};

/** True if the opcode of a command that is no operation is that of a step. */
export function isStepOpcode(opcode: number): boolean {
  return opcode >= opcodes.prepare && opcode !== opcodes.merge;
}
