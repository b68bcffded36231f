/**
 * Wakes the quiesced groups of a node when other nodes fail or return. Groups whose leader's node has failed wake a few
 * at a time: if all woke at once, hundreds of elections would delay the groups that have work to do.
 */
import type { Clock } from "@quipu/core";
import type { PeerHub } from "../../peer/peer-hub.ts";
import type { AnyGroup } from "./group.ts";
import { NodeHeartbeats } from "./node-heartbeats.ts";
import { type GroupSettings, raftSettings } from "./settings.ts";

/** Number of node heartbeats that may be lost before a node counts as dead. */
const nodeHeartbeatsPerSilence = 4;

export class QuiescedGroups {
  readonly nodeHeartbeats: NodeHeartbeats;
  readonly #settings: GroupSettings;
  readonly #groups: () => readonly AnyGroup[];
  /** Groups to wake, in order. The order is the same on all nodes, so that replicas of a group wake together. */
  #due: Set<AnyGroup> = new Set();

  constructor(hub: PeerHub, clock: Clock, settings: GroupSettings, groups: () => readonly AnyGroup[]) {
    const silenceTicks = raftSettings(settings).electionTicks;
    this.#settings = settings;
    this.#groups = groups;
    this.nodeHeartbeats = new NodeHeartbeats({
      hub,
      clock,
      everyTicks: Math.max(1, Math.floor(silenceTicks / nodeHeartbeatsPerSilence)),
      silenceTicks,
      onGone: (member) => this.#wakeLater((group) => group.quiesce.needs(member)),
      onBack: (member) => this.#wakeLater((group) => group.quiesce.missed(member)),
    });
  }

  tick(): void {
    this.nodeHeartbeats.tick();
    let count = 0;
    for (const group of this.#due) {
      this.#due.delete(group);
      if (!group.quiesce.isQuiesced) continue;
      group.wake();
      count++;
      if (count >= this.#settings.wakesPerTick) return;
    }
  }

  #wakeLater(which: (group: AnyGroup) => boolean): void {
    for (const group of this.#groups()) if (which(group)) this.#due.add(group);
  }
}
