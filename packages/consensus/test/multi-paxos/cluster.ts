/** A cluster of Multi-Paxos cores with their disks, which store slots; some may be empty. */
import {
  defaultMultiPaxosSettings,
  type Effect,
  type Entry,
  type Input,
  type MemberId,
  memberId,
  MultiPaxos,
  type MultiPaxosFailpoint,
  type MultiPaxosSettings,
  type PaxosMessage,
} from "@quipu/consensus";
import { invariant, SeededRandom } from "@quipu/core";
import {
  type ClusterEventOf,
  ClusterOf,
  type Disk,
  type FlightOf,
  bootstrapState,
  type PersistOf,
  type SeatOf,
} from "../cluster.ts";

export type PaxosEffect = Effect<PaxosMessage>;
export type PaxosInput = Input<PaxosMessage>;
export type Persist = PersistOf<PaxosMessage>;
export type Flight = FlightOf<PaxosMessage>;
export type Seat = SeatOf<PaxosMessage>;
export type ClusterEvent = ClusterEventOf<PaxosMessage>;
export type { Disk };

export class PaxosCluster extends ClusterOf<PaxosMessage> {
  /** Messages of these types never arrive. */
  loses: PaxosMessage["type"] | undefined;

  override send(from: MemberId, to: MemberId, message: PaxosMessage): void {
    if (message.type !== this.loses) super.send(from, to, message);
  }
}

/** Creates members 1 to `size`, all initial members, with default settings except `settings`. */
export function newCluster(given: {
  readonly size: number;
  readonly seed?: number;
  readonly settings?: Partial<MultiPaxosSettings>;
  readonly failpoint?: MultiPaxosFailpoint | undefined;
  readonly watch?: (event: ClusterEvent) => void;
}): PaxosCluster {
  const chance = new SeededRandom(given.seed ?? 1);
  const settings = { ...defaultMultiPaxosSettings, ...given.settings };
  const { failpoint } = given;
  const cluster = new PaxosCluster({
    create: (member, restored) => {
      const random = new SeededRandom(chance.uint32());
      return new MultiPaxos({ member, random, settings, restored, ...(failpoint === undefined ? {} : { failpoint }) });
    },
    watch: given.watch ?? (() => {}),
    write: writtenSlots,
  });
  const members = Array.from({ length: given.size }, (_, index) => memberId(index + 1));
  for (const member of members) cluster.add(member, bootstrapState(members));
  return cluster;
}

/** Applies a persist to the disk. Strict: each entry replaces the content of its slot. */
export function writtenSlots(disk: Disk, persist: Persist): Disk {
  const hardState = persist.hardState ?? disk.hardState;
  invariant(hardState.term >= disk.hardState.term, `promise on disk went back to ${hardState.term}`);
  let start = persist.restart ?? disk.start;
  let entries: readonly Entry[] = persist.restart === undefined ? disk.entries : [];
  const from = persist.truncateFrom;
  if (from !== undefined) {
    invariant(from > start.index, `truncates from ${from}, the log begins after ${start.index}`);
    entries = entries.filter(({ index }) => index < from);
  }
  if (persist.append.length > 0) {
    const slots = new Map(entries.map((entry) => [entry.index, entry]));
    for (const entry of persist.append) {
      invariant(entry.index > start.index, `writes ${entry.index}, the log begins after ${start.index}`);
      invariant(entry.term <= hardState.term, `${entry.index} is on disk before the promise of ${entry.term}`);
      slots.set(entry.index, entry);
    }
    entries = [...slots.values()].sort((a, b) => a.index - b.index);
  }
  const { trim } = persist;
  if (trim !== undefined) {
    const at = entries.find(({ index }) => index === trim.index);
    invariant(at?.term === trim.term, `trims at ${trim.index}/${trim.term}, the disk has ${at?.term}`);
    entries = entries.filter(({ index }) => index > trim.index);
    start = trim;
  }
  return { hardState, start, entries };
}

export function slotOnDisk(disk: Disk, index: number): Entry | undefined {
  return disk.entries.find((entry) => entry.index === index);
}

/** Returns the leader with the highest ballot. */
export function leaderOf(cluster: PaxosCluster): MemberId | undefined {
  const leaders = cluster.seats.flatMap(({ core }) => {
    const view = core?.inspect();
    return view?.role === "leader" ? [view] : [];
  });
  return leaders.sort((a, b) => b.term - a.term)[0]?.member;
}

/** Advances the time of all members, and delivers everything. */
export function run(cluster: PaxosCluster, ticks: number): void {
  for (let tick = 0; tick < ticks; tick++) {
    for (const { member, core } of cluster.seats) if (core !== undefined) cluster.step(member, { type: "tick" });
    cluster.stabilize();
  }
}

/** Makes `member` the leader of a connected cluster. */
export function elect(cluster: PaxosCluster, member: number): void {
  for (let tries = 0; tries < 20; tries++) {
    run(cluster, 10);
    const leader = leaderOf(cluster);
    if (leader === member) return;
    if (leader !== undefined) cluster.step(leader, { type: "transferLeadership", to: memberId(member) });
    cluster.stabilize();
    if (leaderOf(cluster) === member) return;
  }
  invariant(false, `${member} is not elected`);
}

/** Proposes records with these texts; returns whether they were accepted. */
export function propose(cluster: PaxosCluster, member: MemberId, ...texts: readonly string[]): boolean {
  const records = texts.map((text) => new TextEncoder().encode(text));
  const effects = cluster.step(member, { type: "propose", request: 1, records });
  return effects.some(({ type }) => type === "proposed");
}

/** The delivered records and other entries, as text. */
export function deliveredTexts(seat: Seat): string[] {
  const texts: string[] = [];
  const { start, delivered } = (seat.core as MultiPaxos).inspect();
  for (let index = start.index + 1; index <= delivered; index++) {
    const entry = seat.core?.entry(index as Entry["index"]);
    texts.push(entry?.kind === "record" ? new TextDecoder().decode(entry.data) : `<${entry?.kind}>`);
  }
  return texts;
}
