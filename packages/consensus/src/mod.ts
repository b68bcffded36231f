/** Consensus cores without I/O: the contract, quantities, Raft, Multi-Paxos. */
export {
  emptyConfiguration,
  enterChange,
  bootstrapConfiguration,
  isJoint,
  isLearner,
  isVoter,
  leaveJoint,
  membersMax,
  votersMax,
  membersOf,
  sameConfiguration,
} from "./configuration.ts";
export type * from "./contract.ts";
export type * from "./multi-paxos/messages.ts";
export { MultiPaxos } from "./multi-paxos/multi-paxos.ts";
export type { MultiPaxosFailpoint } from "./multi-paxos/failpoint.ts";
export { defaultMultiPaxosSettings, type MultiPaxosSettings } from "./multi-paxos/settings.ts";
export {
  type Configuration,
  generationMax,
  type LogIndex,
  logIndex,
  type MemberId,
  memberId,
  memberOf,
  nodeOf,
  type Term,
  term,
} from "./quantities.ts";
export { isQuorum, quorumIndex, voteOutcome } from "./quorum.ts";
export type * from "./raft/messages.ts";
export type { RaftFailpoint } from "./raft/failpoint.ts";
export { Raft } from "./raft/raft.ts";
export { defaultRaftSettings, type RaftSettings } from "./raft/settings.ts";
