/** The interfaces that the checkers of Raft and Multi-Paxos groups have in common. */
import type { Configuration, CoreView, Entry, MemberId } from "@quipu/consensus";
import type { DurableTime } from "./durable-time.ts";

/** The real group on a node, as the checkers inspect it. */
export interface ObservedGroup {
  readonly engine: "raft" | "multi-paxos";
  inspect(): CoreView;
  entry(index: number): Entry | undefined;
}

/** The committed entries of a group, collected from all its members. */
export interface CommittedLog {
  readonly committedUpTo: number;
  /** The index of the committed seal, which ends the log permanently. Undefined if there is none. */
  readonly sealedAt: number | undefined;
  committedEntry(index: number): Entry | undefined;
}

/** The checker's record of one member of a group, across all its incarnations. */
export interface TrackedMember {
  readonly name: string;
  /** The member's state as last observed. */
  readonly view: CoreView | undefined;
  readonly isAlive: boolean;
  readonly isHardStateDurable: boolean;
  /** Called when the member has sent a message that promises this term or ballot. */
  promised(term: number): void;
  /**
   * Multi-Paxos only: called when the member has sent that it accepted `slot` in `ballot`, or that it knows the chosen
   * value.
   */
  accepted?(slot: number, ballot: number): void;
  /**
   * Returns the term of the entry at `index` if it can be durable on this member, or could when the member was last
   * observed.
   */
  durableTerm(index: number): number | undefined;
  /** True if `index` is below the start of this member's log, so that everything up to it can be durable here. */
  isBelowStart(index: number): boolean;
}

export interface ConsensusChecker {
  readonly engine: "raft" | "multi-paxos";
  readonly registry: CommittedLog;
  /** The last committed configuration. */
  readonly configuration: Configuration | undefined;
  member(member: MemberId): TrackedMember | undefined;
  /** The living member that leads in the highest term, if any does. */
  leader(): CoreView | undefined;
  died(member: MemberId): void;
  /** Called when a message says that `member` leads `term`. */
  led(member: MemberId, term: number): void;
  /** Checks the invariants. Called after every step of a member's core. */
  observe(group: ObservedGroup, time: DurableTime): CoreView;
}

export interface CheckerOptions {
  readonly group: number;
  /** Returns the index in this group up to which the member's store makes the log unnecessary. */
  readonly storedUpTo: (member: MemberId) => number;
  readonly onCommitted?: (entry: Entry) => void;
}
