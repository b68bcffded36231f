/**
 * Which nodes hear next how this one is. In a small cluster, all. In a large one, a few in turn and always the leader, so that the reports of a cluster
 * grow with its nodes, and not with the pairs of them: of 100 nodes, each hears from each other one within seven seconds.
 */

const atOnceMax = 8;

/** `others`: names, always in the same order. `turn` grows by one with each call. */
export function reportAudience(others: readonly string[], leader: string | undefined, turn: number): readonly string[] {
  if (others.length <= atOnceMax) return others;
  const first = turn * atOnceMax;
  const chosen = new Set(Array.from({ length: atOnceMax }, (_, i) => others[(first + i) % others.length] as string));
  if (leader !== undefined && others.includes(leader)) chosen.add(leader);
  return [...chosen];
}
