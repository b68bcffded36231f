/**
 * Computes the number of learners that become voters in the next step, so that a group grows from one voter to three,
 * five and so on. An even number survives no more failures than the odd one below it, and each write has to reach one
 * more disk. So the second node of a cluster stays a learner until there is a third. No voter becomes a learner unless
 * another node takes its place: data that is on two disks stays on two.
 */
export function learnersToPromote(voters: number, learners: number, votersMax: number): number {
  const count = voters % 2 === 0 ? 1 : 2;
  return count <= learners && voters + count <= votersMax ? count : 0;
}
