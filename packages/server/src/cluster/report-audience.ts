/**
 * Chooses the nodes that get this node's next report. In a small cluster, all do. In a large one, it is a few nodes in
 * rotation and always the leader, so that the number of reports grows linearly with the cluster and not quadratically.
 * With 100 nodes, each hears from every other within seven seconds.
 */

const atOnceMax = 8;

/**
 * Returns the receivers of the next report. `others` are node names, always in the same order. `turn` must grow by one
 * with each call.
 */
export function reportAudience(others: readonly string[], leader: string | undefined, turn: number): readonly string[] {
  if (others.length <= atOnceMax) return others;
  const first = turn * atOnceMax;
  const chosen = new Set(Array.from({ length: atOnceMax }, (_, i) => others[(first + i) % others.length] as string));
  if (leader !== undefined && others.includes(leader)) chosen.add(leader);
  return [...chosen];
}
