/** Adds remarks for operators about settings that the cluster cannot meet, and what the planner does instead. */
import { type Draft } from "./draft.ts";
import { sizeLabel } from "./work.ts";

export function remarkWishes(draft: Draft, replicas: number): void {
  const { nodes, remarks } = draft;
  if (replicas > nodes.length && nodes.length > 1) {
    remarks.push(
      `${replicas} replicas are wanted, but the cluster has ${nodes.length} nodes: each shard is on all of them`,
    );
  }
  for (const node of nodes) {
    const { size } = node.labels;
    if (size === undefined || sizeLabel(node) !== undefined) continue;
    remarks.push(`the size of ${node.name} is no number from 0 to 1000: ${JSON.stringify(size)}; it counts as 1`);
  }
  remarkLonelyZones(draft);
}

/**
 * Warns of zones with a single node. With no more zones than replicas, each zone gets a replica of every shard, so that
 * node gets them all.
 */
function remarkLonelyZones({ nodes, replicas, remarks }: Draft): void {
  const zones = new Map<string, string[]>();
  for (const { zone, name } of nodes) {
    if (zone !== undefined) zones.set(zone, [...(zones.get(zone) ?? []), name]);
  }
  if (nodes.length <= replicas || zones.size > replicas || zones.size < 2) return;
  for (const [zone, [only, ...others]] of zones) {
    if (others.length > 0) continue;
    remarks.push(`${only} is the only node in zone ${zone}, so it gets a replica of every shard`);
  }
}
