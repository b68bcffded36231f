/**
 * The engines of a cluster: loglets that are groups of a consensus core. All groups of a node share its write-ahead
 * log, its peer hub and its ticks.
 */
import type { GroupEngine } from "@quipu/protocol";
import type { LogletEngine } from "../../loglet.ts";
import type { ConsensusGroup } from "./group.ts";
import type { GroupMessage } from "./group-host.ts";
import { NodeGroups } from "./node-groups.ts";
import type { GroupEnginesOptions } from "./options.ts";
import { decodeGroupParameters } from "./parameters.ts";
import { Preparations } from "./preparations.ts";
import { checkedSettings, raftSettings } from "./settings.ts";
import { startTicks, type Ticks } from "./ticks.ts";

/**
 * The engines `raft` and `multi-paxos` of one node. `prepare` rejects with NOQUORUM if the group elects no leader in
 * time; the group is then dropped, and the same call may succeed later. `open` resolves to undefined if this node has
 * no replica of the group. Opening a group twice returns the same loglet.
 */
export interface GroupEngines {
  readonly raft: LogletEngine;
  readonly multiPaxos: LogletEngine;
  /** Returns the group, or undefined if it is not open on this node. */
  group(group: number): ConsensusGroup | undefined;
  /** The open groups, ascending. */
  groups(): readonly ConsensusGroup[];
  /** Numbers of all groups with a replica on this node, open or not, ascending. */
  made(): readonly number[];
  /** Removes a group that is in no chain any more, or never will be. Idempotent; the group must not be opened again. */
  discardGroup(group: number): Promise<void>;
  close(): Promise<void>;
}

const groupMessageTypes = [
  "raft",
  "paxos",
  "forward",
  "forwardReply",
  "barrier",
  "barrierReply",
  "checkpointed",
  "join",
  "quiesce",
  "quiesceReply",
  "wake",
] as const satisfies readonly GroupMessage["type"][];

export function groupEngines(options: GroupEnginesOptions): GroupEngines {
  const { wal, hub, clock } = options;
  const settings = checkedSettings(options.settings, wal.frameBytesMax);
  const groups = new NodeGroups(options, settings, { hasten: () => ticks.hasten(), pending: () => ticks.pending() });
  const preparations = new Preparations(options, settings, groups);
  for (const type of groupMessageTypes) {
    hub.handle(type, (from, message) => {
      groups.nodeHeartbeats.heardFrom(from);
      const group = groups.get(message.group);
      if (group === undefined) preparations.onStray(from, message.group);
      else group.receive(from, message);
    });
  }
  const { electionTicks } = raftSettings(settings);
  // Two node heartbeats fit into the time of a silence.
  const beatTicks = Math.max(1, Math.floor(electionTicks / 2));
  const onTick = (count: number): void => {
    groups.tick(count);
    // A relay is found as fast as a silent leader is replaced.
    hub.routes.tick(electionTicks, count);
    preparations.tick();
  };
  const onBeat = (): void => {
    groups.nodeHeartbeats.beat();
    hub.routes.beat();
  };
  // Resting nodes share their beats. If one of those ended a leader's silence, its followers would campaign together.
  const needsTicks = (): boolean => groups.needsTicks || groups.nodeHeartbeats.ticksUntilSilence <= beatTicks;
  const ticks: Ticks = startTicks(clock, settings, onTick, { everyTicks: beatTicks, onBeat, needsTicks });
  // Groups that keep old segments of the write-ahead log alive write their logs again.
  const stopRewriting = wal.onSegmentBegun(() => {
    for (const group of wal.pinningGroups()) groups.get(group)?.rewrite();
  });
  const engineOf = (engine: GroupEngine): LogletEngine => ({
    prepare: (request) => preparations.prepare(engine, request),
    open: async (parameters) => groups.open(engine, decodeGroupParameters(parameters)),
    discard: async (parameters) => preparations.discard(decodeGroupParameters(parameters)),
  });
  return {
    raft: engineOf("raft"),
    multiPaxos: engineOf("multi-paxos"),
    group: (group) => groups.get(group),
    groups: () => groups.all(),
    made: () => wal.groups(),
    discardGroup: (group) => groups.discard(group),
    close(): Promise<void> {
      ticks.stop();
      stopRewriting();
      preparations.close();
      groups.close();
      return Promise.resolve();
    },
  };
}
