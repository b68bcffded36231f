/**
 * The engines of a cluster: loglets that are groups of a consensus core. All groups of a node share its write-ahead
 * log, its peer hub and one tick timer.
 */
import type { Clock } from "@quipu/core";
import type { GroupEngine } from "@quipu/protocol";
import type { LogletEngine } from "../../loglet.ts";
import type { ConsensusGroup } from "./group.ts";
import type { GroupMessage } from "./group-host.ts";
import { NodeGroups, type TickTimer } from "./node-groups.ts";
import type { GroupEnginesOptions } from "./options.ts";
import { decodeGroupParameters } from "./parameters.ts";
import { Preparations } from "./preparations.ts";
import { checkedSettings, raftSettings } from "./settings.ts";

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
  /** True if all groups are quiesced. */
  isQuiesced(): boolean;
  /** Number of ticks skipped because the process was suspended for a while. */
  pauses(): number;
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
  // While no group needs them, the ticks come only as often as two node heartbeats fit into the time of a silence.
  const restTicks = Math.max(1, Math.floor(electionTicks / 2));
  const onTick = (count: number): void => {
    // A relay is found as fast as a silent leader is replaced.
    hub.tick(electionTicks, count);
    groups.tick(count);
    preparations.tick();
    if (groups.isQuiesced) groups.nodeHeartbeats.beforeRest();
  };
  const ticksToWait = (): number => {
    if (!groups.isQuiesced) return 1;
    // Resting nodes share their beats. If one of those ended a leader's silence, its followers would campaign together.
    const { ticksUntilSilence } = groups.nodeHeartbeats;
    return ticksUntilSilence > restTicks ? restTicks : Math.max(1, Math.min(restTicks - 1, ticksUntilSilence));
  };
  const ticks: Ticks = startTicks(clock, settings, onTick, ticksToWait);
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
    isQuiesced: () => groups.isQuiesced,
    pauses: () => ticks.pauses(),
    close(): Promise<void> {
      ticks.stop();
      stopRewriting();
      preparations.close();
      groups.close();
      return Promise.resolve();
    },
  };
}

/** A heartbeat that comes this little before a tick counts as in it, so that the order within one beat does not matter. */
const earlyTicksMax = 0.1;

export interface TickSettings {
  readonly tickMs: number;
  /** If a timer is this late, its tick is skipped: the process was suspended. */
  readonly pauseMs: number;
}

export interface Ticks extends TickTimer {
  readonly stop: () => void;
  readonly pauses: () => number;
}

/**
 * The clock of all cores: one tick per timer, never two to catch up. After a process was suspended, its timers fire
 * before it has read the messages that its peers sent meanwhile; this must not start elections.
 *
 * `ticksToWait` may ask for one timer in place of several. `onTick` then gets the number of ticks that have passed.
 */
export function startTicks(
  clock: Clock,
  { tickMs, pauseMs }: TickSettings,
  onTick: (count: number) => void,
  ticksToWait: () => number = () => 1,
): Ticks {
  let pauses = 0;
  let isStopped = false;
  let wasPause = false;
  let lastMs = clock.monotonicMs();
  let awaited = 1;
  /** True while the timer is set for several ticks. */
  let isResting = false;
  let cancel = clock.setTimer(tickMs, onTimer, "periodic");

  function onTimer(): void {
    isResting = false;
    // Run after all input that is already waiting.
    clock.endOfTurn(() => {
      if (isStopped) return;
      const elapsedMs = clock.monotonicMs() - lastMs;
      lastMs += elapsedMs;
      // Never skip two ticks in a row: for a process that is always late, time would stop, and its callers would wait
      // forever.
      wasPause = !wasPause && elapsedMs > awaited * tickMs + pauseMs;
      const count = Math.max(1, Math.min(awaited, Math.round(elapsedMs / tickMs)));
      // Skip one tick, so that the core waits one more: a message may be about to arrive.
      if (wasPause) pauses++;
      else onTick(count);
      awaited = wasPause ? 1 : ticksToWait();
      isResting = awaited > 1;
      if (!isStopped) cancel = clock.setTimer(awaited * tickMs, onTimer, "periodic");
    });
  }

  return {
    pending: () =>
      awaited === 1 ? 0 : Math.min(awaited, Math.floor((clock.monotonicMs() - lastMs) / tickMs + earlyTicksMax)),
    hasten: () => {
      if (!isResting || isStopped) return;
      isResting = false;
      cancel();
      cancel = clock.setTimer(tickMs, onTimer, "periodic");
    },
    stop: () => {
      isStopped = true;
      cancel();
    },
    pauses: () => pauses,
  };
}
