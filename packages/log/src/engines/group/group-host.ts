/** The interface through which the parts of a group reach the group and each other. */
import type { GroupDropped, GroupEngine, GroupMade, GroupMadeReply, PeerMessage } from "@quipu/protocol";
import type {
  Configuration,
  CoreView,
  Effect,
  Entry,
  Input,
  LogIndex,
  MemberId,
  RequestId,
  Role,
  Term,
} from "@quipu/consensus";
import type { Random } from "@quipu/core";
import type { PeerHub } from "../../peer/peer-hub.ts";
import type { GroupFailpoint } from "./failpoint.ts";
import type { GroupSettings } from "./settings.ts";

/** Messages between the replicas of one group on different nodes. */
export type GroupMessage = Exclude<
  Extract<PeerMessage, { readonly group: number }>,
  GroupMade | GroupMadeReply | GroupDropped
>;

/** Inputs that do not come from another member's core. */
export type LocalInput = Exclude<Input<never>, { readonly type: "receive" }>;
export type PersistEffect<Message> = Extract<Effect<Message>, { readonly type: "persist" }>;

/** The parts of a persist effect that are written to disk. */
export interface PersistContent extends Pick<
  PersistEffect<never>,
  "hardState" | "restart" | "trim" | "truncateFrom" | "append"
> {
  /** For a restart that is written in several pieces: the entries of all pieces. */
  readonly restated?: readonly Entry[];
}

/** A core's answer to a request. */
export type Answer = Extract<Effect<never>, { readonly type: "proposed" | "barrierReady" | "reply" }>;

/** A member's role, term and leader, as last reported by its core. */
export interface Leadership {
  readonly role: Role;
  readonly term: Term;
  readonly leader: MemberId | undefined;
}

export interface GroupHost {
  readonly group: number;
  readonly engine: GroupEngine;
  readonly member: MemberId;
  readonly settings: GroupSettings;
  readonly hub: PeerHub;
  readonly random: Random;
  readonly failpoint: GroupFailpoint | undefined;
  /** Ticks since the group was opened. */
  readonly nowTicks: number;
  /** True if the log has had a successor for so long that no call should wait for the other members any more. */
  readonly isAbandoned: boolean;
  readonly isOpen: boolean;
  readonly leadership: Leadership;
  /** The configuration in force, committed or not. */
  readonly configuration: Configuration;
  /** The reason why this node currently refuses appends before they reach a leader; undefined if it accepts them. */
  readonly refusal: "DISK_FULL" | undefined;
  inspect(): CoreView;
  entry(index: LogIndex): Entry | undefined;
  /**
   * Runs `job` at once, or after the one that is running. A core takes one input, and all effects of that input are
   * carried out before the next one.
   */
  run(job: () => void): void;
  /** Gives the core an input and carries out the effects. Must run inside a job. */
  step(input: LocalInput): void;
  /** Like {@link step}, for a request. Its answer comes during this step or a later one. */
  ask(makeInput: (request: RequestId) => LocalInput, onAnswer: (answer: Answer) => void): void;
  /** Records that another member waits until `index` is committed, so that it is told at once. */
  awaits(member: MemberId, index: LogIndex): void;
}

/** Returns a random id below 2^48, the range of ids on the wire. */
export function randomId(random: Random): number {
  return random.uint32() * 0x1_0000 + random.below(0x1_0000);
}
