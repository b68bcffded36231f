/** Which of the nodes with a replica of a shard does what only one of them has to do for its log. */
import { type MemberId, nodeOf } from "@quipu/consensus";
import type { LogView } from "./log-view.ts";
import type { ShardChain } from "./shard-chain.ts";

export interface LeadsLogOptions {
  /** This node. */
  readonly member: MemberId;
  /** Of the cluster. */
  readonly members: readonly MemberId[];
  readonly view: LogView;
  readonly chain: Pick<ShardChain, "hasReplica" | "serves">;
  /** Nodes with a replica, in the order in which they are to do it if no group of the cluster keeps the log. */
  readonly nodes: readonly number[];
}

export function leadsLog({ member, members, view, chain, nodes }: LeadsLogOptions): boolean {
  const { segment, group, segmentMembers } = view;
  if (segment === undefined || !chain.hasReplica) return false;
  if (group !== undefined) return group.leadership.role === "leader";
  if (segmentMembers !== "service") return segmentMembers?.voters.length === 1 && segmentMembers.voters[0] === member;
  return nodes.find((node) => members.some((each) => nodeOf(each) === node && chain.serves(each))) === nodeOf(member);
}
