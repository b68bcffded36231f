/** The ports and settings of a node's groups. */
import type { Configuration, MemberId } from "@quipu/consensus";
import type { Clock, Random } from "@quipu/core";
import type { GroupEngine } from "@quipu/protocol";
import type { PeerHub } from "../../peer/peer-hub.ts";
import type { WriteAheadLog } from "../../write-ahead-log/write-ahead-log.ts";
import type { ConsensusGroup } from "./group.ts";
import type { GroupFailpoints } from "./failpoint.ts";
import type { GroupSettings } from "./settings.ts";

export interface GroupEnginesOptions {
  readonly wal: WriteAheadLog;
  readonly hub: PeerHub;
  readonly clock: Clock;
  readonly random: Random;
  /**
   * Chooses the number and the initial voters of a new group. The number must never have been used before in the whole
   * cluster. `request` is the argument of {@link LogletEngine.prepare}.
   */
  readonly plan: (engine: GroupEngine, request: string | undefined) => Promise<NewGroup>;
  /**
   * True if this node may create its replica of a group that another node announces. False for a number that this node
   * has already seen in use.
   */
  readonly mayMake: (group: number) => boolean;
  /**
   * Awaited before a group is removed from the disk, for whatever reason. From then on
   * {@link GroupEnginesOptions.mayMake} has to refuse the group, also after a restart: an announcement may arrive late,
   * and this node has forgotten its votes.
   */
  readonly beforeForgotten?: (group: number) => Promise<void>;
  /** Awaited after a new group is on disk and before it sends its first message. */
  readonly beforeDriven?: (group: number) => Promise<void>;
  readonly settings?: Partial<GroupSettings>;
  /** Called when a group or the disk has failed: production ends the process. */
  readonly onFatal: (error: unknown) => void;
  /** Tests only. */
  readonly failpoints?: GroupFailpoints | undefined;
  /** Called after every step of a core, before its effects are carried out: for the simulator's invariants. */
  readonly observe?: ((group: number, group_: ConsensusGroup) => void) | undefined;
  /**
   * Called with the configuration of a group when it is restored from disk, and whenever its log gets another one,
   * committed or not.
   */
  readonly onConfiguration?: (configuration: Configuration, group: number) => void;
}

export interface NewGroup {
  readonly group: number;
  readonly members: readonly MemberId[];
  /** The initial learners. A Raft group lets others join later. */
  readonly learners?: readonly MemberId[];
  /** True if this node stands for election as soon as it can win. Otherwise the election timeouts spread the leaders. */
  readonly campaigns?: boolean;
}
