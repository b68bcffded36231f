/** Chooses the replica that runs the maintenance tasks of a shard's log, such as moves and splits. */
import { type MemberId, nodeOf } from "@quipu/consensus";
import type { LogView } from "./log-view.ts";
import type { ShardChain } from "./shard-chain.ts";

export interface LeadsLogOptions {
  /** This node's member id. */
  readonly member: MemberId;
  /** The members of the cluster. */
  readonly members: readonly MemberId[];
  readonly view: LogView;
  readonly chain: Pick<ShardChain, "hasReplica" | "serves">;
  /** The nodes with a replica, in order of preference. The order matters only if an external service stores the log. */
  readonly nodes: readonly number[];
}

/**
 * True if this node runs the log's maintenance: it leads the log's group, or is the log's only member, or is the first
 * serving replica of a log in an external service.
 */
export function leadsLog({ member, members, view, chain, nodes }: LeadsLogOptions): boolean {
  const { segment, group, segmentMembers } = view;
  if (segment === undefined || !chain.hasReplica) return false;
  if (group !== undefined) return group.leadership.role === "leader";
  if (segmentMembers !== "service") return segmentMembers?.voters.length === 1 && segmentMembers.voters[0] === member;
  return nodes.find((node) => members.some((each) => nodeOf(each) === node && chain.serves(each))) === nodeOf(member);
}
