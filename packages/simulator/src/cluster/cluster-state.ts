/** The states in which a fault can hit a node of a cluster: the columns of the coverage table. */
import type { CoreView, MemberId } from "@quipu/consensus";
import { CoverageTable } from "../coverage.ts";
import type { ConsensusChecker } from "./checker.ts";

/** A state of a node. A node can be in several at once. */
export type ClusterState =
  | "down"
  | "starting"
  | "leader"
  | "follower"
  | "candidate"
  | "learner"
  | "in a joint configuration"
  | "between persist and send"
  | "between persist and send in a joint configuration"
  | "installing a snapshot"
  | "checkpointing"
  | "coordinating transactions"
  | "stopping"
  | "healing";

const columns: readonly ClusterState[] = [
  "down",
  "starting",
  "leader",
  "follower",
  "candidate",
  "learner",
  "in a joint configuration",
  "between persist and send",
  "between persist and send in a joint configuration",
  "installing a snapshot",
  "checkpointing",
  "coordinating transactions",
  "stopping",
  "healing",
];

export class ClusterCoverage extends CoverageTable<ClusterState> {
  constructor() {
    super(columns);
  }
}

export interface SeenGroups {
  readonly groupsSeen: () => readonly number[];
  readonly checkerOf: (group: number) => ConsensusChecker | undefined;
}

/** Returns the states of a member in all groups that it has open. */
export function statesInGroups(
  member: number | undefined,
  { groupsSeen, checkerOf }: SeenGroups,
): readonly ClusterState[] {
  if (member === undefined) return [];
  return groupsSeen().flatMap((group) => {
    const checker = checkerOf(group)?.member(member as MemberId);
    return checker?.isAlive === true && checker.view !== undefined
      ? statesOf(checker.view, checker.isHardStateDurable)
      : [];
  });
}

/** Returns the states of a member in one group. */
function statesOf(view: CoreView, isHardStateDurable: boolean): readonly ClusterState[] {
  const { role, configuration, member, last, persisted } = view;
  const states: ClusterState[] = [];
  const isVoter = configuration.voters.includes(member) || configuration.outgoing.includes(member);
  if (!isVoter) states.push("learner");
  else if (role === "preCandidate") states.push("candidate");
  else states.push(role);
  const isJoint = configuration.outgoing.length > 0;
  const isPersisting = persisted < last || !isHardStateDurable;
  if (isJoint) states.push("in a joint configuration");
  if (isPersisting) states.push("between persist and send");
  if (isJoint && isPersisting) states.push("between persist and send in a joint configuration");
  return states;
}
