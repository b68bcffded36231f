/**
 * Creates a group while the cluster runs. The node that needs the group creates its own replica and announces the group
 * to the other initial voters, repeatedly, until they have elected a leader and a read barrier has passed. The group is
 * not used before that; if this takes too long, all nodes drop it.
 */
import type { MemberId } from "@quipu/consensus";
import { invariant, QuipuError } from "@quipu/core";
import type { GroupDropped, GroupEngine, GroupMade, GroupMadeReply } from "@quipu/protocol";
import { closedError } from "./operation.ts";
import type { GroupEnginesOptions } from "./options.ts";
import type { AnyGroup } from "./group.ts";
import type { NodeGroups } from "./node-groups.ts";
import { type GroupParameters, encodeGroupParameters } from "./parameters.ts";
import type { GroupSettings } from "./settings.ts";

/** A preparation in progress on this node. */
interface Preparation {
  readonly engine: GroupEngine;
  readonly parameters: GroupParameters;
  readonly deadlineTicks: number;
  /** The other voters that have made the group. Undefined unless this node is still to stand for election. */
  electorate: Set<MemberId> | undefined;
  readonly resolve: () => void;
  readonly reject: (error: QuipuError) => void;
}

/** Number of dropped groups that are remembered, to tell members that have not heard of it. */
const droppedMax = 1024;

export class Preparations {
  readonly #options: GroupEnginesOptions;
  readonly #settings: GroupSettings;
  readonly #groups: NodeGroups;
  readonly #inProgress: Map<number, Preparation> = new Map();
  /** Groups prepared here. They may not be in a chain yet. */
  readonly #prepared: Set<number> = new Set();
  /** Dropped groups, each with the tick in which this node last told another node about it. */
  readonly #dropped: Map<number, number> = new Map();
  /** The state of each group's first read barrier on this node. */
  readonly #barriers: WeakMap<AnyGroup, "on its way" | "passed"> = new WeakMap();
  #nowTicks = 0;
  #isClosed = false;

  constructor(options: GroupEnginesOptions, settings: GroupSettings, groups: NodeGroups) {
    this.#options = options;
    this.#settings = settings;
    this.#groups = groups;
    options.hub.handle("groupMade", (from, message) => this.#onMade(from, message));
    options.hub.handle("groupMadeReply", (from, message) => this.#onMadeReply(from, message));
    options.hub.handle("groupDropped", (_from, message) => this.#onDropped(message));
  }

  /**
   * Creates a group and waits for its leader; resolves to its parameters. Rejects with NOQUORUM, or with the error of
   * `plan` or the disk.
   */
  async prepare(engine: GroupEngine, request?: string): Promise<string> {
    const { group, members, learners = [], campaigns = false } = await this.#options.plan(engine, request);
    const ascending = (unsorted: readonly MemberId[]): readonly MemberId[] => unsorted.toSorted((a, b) => a - b);
    const parameters: GroupParameters = {
      group,
      members: ascending(members),
      ...(learners.length > 0 && { learners: ascending(learners) }),
    };
    const text = encodeGroupParameters(parameters);
    const { hub, wal } = this.#options;
    const isFree = wal.hardState(group) === undefined && !this.#groups.isGone(group);
    invariant(isFree && !this.#inProgress.has(group), `G1: group ${group} is planned, but its number was already used`);
    try {
      if (members.includes(hub.member)) await this.#groups.make(engine, parameters);
      await this.#untilReady(engine, parameters, campaigns);
    } catch (error) {
      await this.#drop(parameters).catch(() => undefined);
      throw error;
    }
    for (const earlier of this.#prepared)
      if (this.#groups.isOpened(earlier) || this.#groups.isGone(earlier)) this.#prepared.delete(earlier);
    this.#prepared.add(group);
    return text;
  }

  /**
   * Discards a group. If it was prepared here and never opened, it is in no chain, so the other members drop it too.
   */
  async discard(parameters: GroupParameters): Promise<void> {
    const { group } = parameters;
    const isUnused = this.#prepared.has(group) && !this.#groups.isOpened(group);
    this.#prepared.delete(group);
    await (isUnused ? this.#drop(parameters) : this.#groups.discard(group));
  }

  tick(): void {
    this.#nowTicks++;
    for (const [group, preparation] of this.#inProgress) {
      if (preparation.deadlineTicks <= this.#nowTicks) {
        this.#inProgress.delete(group);
        preparation.reject(new QuipuError("NOQUORUM", `group ${group} elected no leader in time and was dropped`));
      } else if ((preparation.deadlineTicks - this.#nowTicks) % this.#settings.announceTicks === 0) {
        this.#announce(preparation);
      }
    }
  }

  /** Handles another member's message for a group that is not open here. Tells the sender if the group was dropped. */
  onStray(from: MemberId, group: number): void {
    const notifiedTicks = this.#dropped.get(group);
    if (notifiedTicks === undefined || notifiedTicks === this.#nowTicks) return;
    this.#dropped.set(group, this.#nowTicks);
    this.#options.hub.send(from, { type: "groupDropped", group });
  }

  close(): void {
    this.#isClosed = true;
    for (const { reject } of this.#inProgress.values()) reject(closedError());
    this.#inProgress.clear();
  }

  #untilReady(engine: GroupEngine, parameters: GroupParameters, campaigns: boolean): Promise<void> {
    if (this.#isClosed) return Promise.reject(closedError());
    return new Promise((resolve, reject) => {
      const deadlineTicks = this.#nowTicks + this.#settings.prepareDeadlineTicks;
      const electorate = campaigns ? new Set<MemberId>() : undefined;
      const preparation = { engine, parameters, deadlineTicks, electorate, resolve, reject };
      this.#inProgress.set(parameters.group, preparation);
      this.#announce(preparation);
    });
  }

  #announce({ engine, parameters: { group, members, learners = [] } }: Preparation): void {
    const { hub } = this.#options;
    for (const member of members) {
      if (member !== hub.member) hub.send(member, { type: "groupMade", group, engine, members, learners });
    }
    const driven = this.#groups.get(group);
    if (driven !== undefined) this.#askBarrier(driven);
  }

  /** Runs until one barrier has passed; a failed one is repeated with the next announcement. */
  #askBarrier(driven: AnyGroup): void {
    if (this.#barriers.has(driven)) return;
    this.#barriers.set(driven, "on its way");
    driven.barriers.tail().then(
      () => {
        this.#barriers.set(driven, "passed");
        this.#ready(driven.group);
      },
      () => this.#barriers.delete(driven),
    );
  }

  #ready(group: number): void {
    const preparation = this.#inProgress.get(group);
    this.#inProgress.delete(group);
    preparation?.resolve();
  }

  async #drop(parameters: GroupParameters): Promise<void> {
    const { group, members } = parameters;
    const { hub } = this.#options;
    this.#remember(group);
    await this.#groups.discard(group);
    for (const member of members) if (member !== hub.member) hub.send(member, { type: "groupDropped", group });
  }

  #remember(group: number): void {
    this.#dropped.set(group, this.#nowTicks);
    const [oldest] = this.#dropped.keys();
    if (this.#dropped.size > droppedMax && oldest !== undefined) this.#dropped.delete(oldest);
  }

  #onMade(from: MemberId, { group, engine, members, learners }: GroupMade): void {
    const { hub, mayMake, onFatal } = this.#options;
    if (this.#dropped.has(group)) {
      this.onStray(from, group);
      return;
    }
    if (!members.includes(hub.member)) return;
    const driven = this.#groups.get(group);
    if (driven !== undefined) {
      this.#reply(from, driven);
      return;
    }
    if (this.#groups.isGone(group) || !mayMake(group)) return;
    this.#groups.make(engine, { group, members, learners }).then(
      (made) => this.#reply(from, made),
      (error: unknown) => {
        // A full disk, a limit or a shutdown: the next announcement retries. A failed disk is reported elsewhere.
        if (!(error instanceof QuipuError)) onFatal(error);
      },
    );
  }

  #reply(to: MemberId, driven: AnyGroup): void {
    this.#askBarrier(driven);
    const ready = this.#barriers.get(driven) === "passed";
    this.#options.hub.send(to, { type: "groupMadeReply", group: driven.group, ready });
  }

  /**
   * An initial voter uses the read barrier of its own replica; a node without a replica relies on the answer of an
   * initial member.
   */
  #onMadeReply(from: MemberId, { group, ready }: GroupMadeReply): void {
    const preparation = this.#inProgress.get(group);
    if (preparation === undefined) return;
    if (preparation.parameters.members.includes(this.#options.hub.member)) this.#campaign(preparation, from);
    else if (ready) this.#ready(group);
  }

  /** Stands for election once, when `voter` completes a majority. A node without the group would drop the request. */
  #campaign(preparation: Preparation, voter: MemberId): void {
    const { electorate, parameters } = preparation;
    if (electorate === undefined) return;
    electorate.add(voter);
    if (2 * (electorate.size + 1) <= parameters.members.length) return;
    preparation.electorate = undefined;
    const driven = this.#groups.get(parameters.group);
    if (driven?.leadership.leader === undefined) driven?.transferLeadership(driven.member);
  }

  #onDropped({ group }: GroupDropped): void {
    // A group that was opened here is in a chain, so the message is wrong.
    if (this.#groups.isOpened(group) || this.#dropped.has(group)) return;
    this.#remember(group);
    this.#groups.discard(group).catch((error: unknown) => {
      if (!(error instanceof QuipuError)) this.#options.onFatal(error);
    });
  }
}
