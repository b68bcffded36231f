/**
 * Injects faults into a running cluster (partitions, slow links, pauses, kills, lost disks, clock jumps) and acts as
 * its operators (member changes, leadership transfers, checkpoints, graceful stops). All of it happens at random, and
 * more often at the worst moments: during elections, in joint configurations, and while a snapshot is in progress.
 */
import { type MemberId, nodeOf } from "@quipu/consensus";
import type { Random } from "@quipu/core";
import { strayMs, strayUsMax } from "../clock.ts";
import type { Effects } from "../effects.ts";
import type { ProcessIncarnation, Scheduler } from "../scheduler.ts";
import type { ConsensusChecker } from "./checker.ts";
import { isPossible } from "./features.ts";
import type { ClusterHost } from "./host.ts";
import type { SimulatedNetwork } from "./network.ts";
import type { GroupUnderTest } from "./node-under-test.ts";
import { type DirectedLink, drawPartition, shuffled } from "./partitions.ts";
import { nameOf } from "./peer-ports.ts";
import type { ClusterService } from "./service.ts";
import type { ClusterSwarm } from "./swarm.ts";

export interface ChaosOptions {
  readonly random: Random;
  readonly swarm: ClusterSwarm;
  readonly scheduler: Scheduler;
  readonly network: SimulatedNetwork;
  readonly effects: Effects;
  readonly hosts: readonly ClusterHost[];
  readonly checkerOf: (group: number) => ConsensusChecker | undefined;
  /** Returns the metadata group and the groups that accept appends. */
  readonly openGroups: () => readonly number[];
  /** True if the node should have a replica of the group. */
  readonly belongs: (group: number, node: number) => boolean;
  /** True if the group was created for a switch, and is newer than all groups in its shard's chain. */
  readonly isAhead: (group: number) => boolean;
  readonly service: ClusterService | undefined;
  readonly mayDamage: (host: ClusterHost) => boolean;
  /** True if the host may lose its disk while the cluster is being bootstrapped. */
  readonly mayWipeEarly: (host: ClusterHost) => boolean;
  readonly isOn: () => boolean;
  /** Returns the number of shards, including those that a split has begun to create. */
  readonly shards: () => number;
  /** The share of their requests that clients have made. */
  readonly progress: () => number;
  /** Returns the lowest log time of all shards, or 0 if a log is empty. */
  readonly logTimeMs: () => number;
}

const perTenThousand = 10_000;
const wallJumpsMs = [-3_600_000, -2_500, -40, 40, 2_500, 600_000] as const;
/** Longer than holds and locks last, so that adopting the jump ends them. */
const suspendMs = 90_000;
/** The shortest pause: a long garbage collection. */
const pauseUsMin = 1_000;
/** The longest time for which a flapping link stays up or down. */
const flapUsMax = 200_000;
const slowUsMax = 700_000;
/** The expected duration of an engine switch: that of a few elections. */
const switchUsMax = 1_000_000;
const cancelUsMax = 400_000;
const cancelAttempts = 3;
/** The longest pause between two requests to replace a machine. They may overlap, as after a client's timeout. */
const replaceUsMax = 1_500_000;
/**
 * The limit on failed switches. Each leaves a group behind until a later one succeeds, and a simulated node has room
 * for 32 groups, not for 4,096.
 */
const failedSwitchesMax = 12;
/** The errors of two machines differ by a multiple of this. No few jumps add up to one, so that their clocks never agree. */
const straysApartMs = 737_000;
const outageUsMax = 5_000_000;
const shortageMsMax = 2_000;
/** The share of a run before each shortage, so that some keys, holds and transactions exist. */
const shortagesAfter = 0.25;
/**
 * The shares of a run's requests after which it may get one more shard, so that there are requests before and after
 * each split.
 */
const splitsAfter = [0.1, 0.35, 0.6] as const;
/** The share of a run's requests between two merges. A merge takes long enough for the first to begin at once. */
const mergesAfter = 0.15;
/**
 * The longest rest after a fault at a bad moment. Every step of an election or a switch is a bad moment. Without the
 * rest, nodes would be killed faster than they start, and the run would test only starts.
 */
const restUsMax = 1_000_000;

type Action =
  | "partition"
  | "slowLinks"
  | "pause"
  | "kill"
  | "wipe"
  | "setBack"
  | "wallJump"
  | "transfer"
  | "memberChange"
  | "switch"
  | "place"
  | "split"
  | "merge";

interface Leader {
  readonly host: ClusterHost;
  readonly group: GroupUnderTest;
}

const shortResources = [["memory"], ["disk"], ["memory", "disk"]] as const;

export class Chaos {
  readonly #options: ChaosOptions;
  #isPartitioned = false;
  #sharedAtUs = 0;
  #shortages = 0;
  #hasStrayed = false;
  #hasReplaced = false;
  /** The earliest time of the next request to switch. They get rarer, since each writes a record every 2 ms. */
  #nextSwitchRequestUs = 0;
  /** The time until which bad moments cause no faults. */
  #restsUntilUs = 0;

  constructor(options: ChaosOptions) {
    this.#options = options;
  }

  start(): void {
    const { scheduler, swarm, isOn, hosts } = this.#options;
    scheduler.schedule(swarm.chaosEveryUs, undefined, () => {
      if (!isOn()) return;
      // A single node is down for many steps: skip those.
      if (swarm.nodes > 1 || hosts[0]?.incarnation.alive === true) this.#step();
      this.start();
    });
  }

  /** Called when a consensus core enters a state in which a fault hurts most. May schedule a fault. */
  badMoment(host: ClusterHost): void {
    const { random, swarm, scheduler, isOn } = this.#options;
    if (swarm.opportunism === 0 || !isOn() || scheduler.nowUs < this.#restsUntilUs) return;
    if (random.below(perTenThousand) >= swarm.opportunism) return;
    this.#restsUntilUs = scheduler.nowUs + random.below(restUsMax);
    const actions = this.#actionsOn();
    const action = actions[random.below(Math.max(1, actions.length))];
    if (action === undefined) return;
    // Never inside a step of the code under test.
    scheduler.schedule(random.below(2_000), undefined, () => {
      if (isOn()) this.#do(action, random.chance(2, 3) ? host : this.#anyHost());
    });
  }

  #actionsOn(): readonly Action[] {
    const { swarm } = this.#options;
    const rates: readonly (readonly [Action, number])[] = [
      ["partition", swarm.partitions],
      ["slowLinks", swarm.slowLinks],
      ["pause", swarm.pauses],
      ["kill", swarm.kills],
      ["wipe", swarm.wipes],
      ["setBack", swarm.setBacks],
      ["transfer", swarm.transfers],
      ["memberChange", swarm.memberChanges],
      ["switch", swarm.switches],
      ["place", swarm.placements],
      ["split", swarm.splits],
      ["merge", swarm.merges],
    ];
    return rates.filter(([, rate]) => rate > 0).map(([action]) => action);
  }

  #step(): void {
    const { random, swarm } = this.#options;
    const happens = (chance: number): boolean => chance > 0 && random.below(perTenThousand) < chance;
    if (happens(swarm.partitions)) this.#do("partition", this.#target());
    if (happens(swarm.slowLinks)) this.#do("slowLinks", this.#target());
    if (happens(swarm.lateEchoes)) this.#lateEchoes();
    if (happens(swarm.pauses)) this.#do("pause", this.#target());
    if (happens(swarm.kills)) this.#do("kill", this.#target());
    // A disk can be lost only at some moments, so a calm run keeps trying until it has replaced a machine.
    const awaitsWipe = !this.#hasReplaced && isPossible["machine replaced"](swarm) && this.#options.progress() > 0.1;
    if (happens(swarm.wipes) || awaitsWipe) this.#do("wipe", this.#target());
    if (happens(swarm.wallJumps)) this.#do("wallJump", this.#anyHost());
    if (!this.#hasStrayed && isPossible["refused for a time in doubt"](swarm)) this.#strayEarly();
    if (happens(swarm.transfers)) this.#do("transfer", this.#target());
    if (happens(swarm.memberChanges)) this.#do("memberChange", this.#target());
    if (happens(swarm.switches)) this.#do("switch", this.#target());
    if (happens(swarm.placements)) this.#do("place", this.#target());
    if (happens(swarm.splits)) this.#do("split", this.#target());
    if (happens(swarm.merges)) this.#do("merge", this.#target());
    if (happens(swarm.setBacks)) this.#do("setBack", this.#target());
    if (happens(swarm.badBlocks)) this.#damageBlock(this.#anyHost());
    if (happens(swarm.adminRequests)) this.#request(this.#anyHost());
    if (happens(swarm.outages)) this.#outage();
    if (isPossible["damaged batch repaired"](swarm) && happens(4 * swarm.outages)) this.#damageBatches(this.#anyHost());
    if (happens(swarm.checkpoints)) this.#anyHost().checkpoint();
    if (happens(swarm.orderlyStops)) this.#orderlyStop(this.#anyHost());
    if (this.#shortages < swarm.shortages) this.#runShort(this.#anyHost());
  }

  /** Fills the memory, the disks or both on all nodes, each for its own while. Refusals go on for five seconds, which is half of a run. */
  #runShort(host: ClusterHost): void {
    const { random, progress, hosts } = this.#options;
    if (!host.isReachable || progress() < (this.#shortages + 1) * shortagesAfter || !random.chance(1, 3)) return;
    this.#shortages += 1;
    for (const resource of shortResources[random.below(shortResources.length)] ?? []) {
      host.met(`short of ${resource}`);
      for (const { process } of hosts) process?.runShort(resource, 1 + random.below(shortageMsMax));
    }
  }

  #do(action: Action, host: ClusterHost): void {
    switch (action) {
      case "partition":
        return this.#partition(host);
      case "slowLinks":
        return this.#slowLinks(host);
      case "pause":
        return this.#pause(host);
      case "kill":
        host.met("killed");
        return host.crash("by a kill");
      case "wipe":
        return this.#wipe(host);
      case "setBack":
        return this.#setBack(host);
      case "wallJump":
        return this.#jump(host);
      case "transfer":
        return this.#transfer();
      case "memberChange":
        return this.#changeMembers();
      case "switch":
        return this.#switch(host);
      case "place":
        return this.#place(host);
      case "split":
        return this.#split(host);
      case "merge":
        return this.#merge(host);
    }
  }

  /** Gives the host an empty disk. It takes the place of its old member by itself, or after `quipu cluster replace`. */
  #wipe(host: ClusterHost): void {
    const { random, swarm, mayDamage, mayWipeEarly } = this.#options;
    const isMember = mayDamage(host);
    if (!isMember && !mayWipeEarly(host)) return;
    host.awaitsReplacement = isMember && !swarm.isInDatastore && random.chance(2, 3);
    host.met("disk lost");
    host.wipe();
    this.#hasReplaced ||= host.awaitsReplacement;
    if (host.awaitsReplacement) this.#replace(host);
  }

  /** Asks until the cluster says that the machine is replaced, also after the faults. Then starts the new one. */
  #replace(lost: ClusterHost): void {
    const { scheduler, random, effects } = this.#options;
    const request = { type: "replace", name: nameOf(lost.node), force: false } as const;
    let isDone = false;
    const start = (): void => {
      if (isDone) return;
      isDone = true;
      effects.count("machine replaced");
      lost.awaitsReplacement = false;
      lost.start();
    };
    const ask = (): void => {
      if (isDone || lost.hasLeft) return;
      this.#anyHost().operate("replacement", request, start);
      scheduler.schedule(random.below(replaceUsMax), undefined, ask);
    };
    scheduler.schedule(random.below(replaceUsMax), undefined, ask);
  }

  #damageBlock(host: ClusterHost): void {
    if (this.#options.mayDamage(host) && !host.isUnsound) host.damageBlock();
  }

  #anyHost(): ClusterHost {
    const { random, hosts } = this.#options;
    return hosts[random.below(hosts.length)] as ClusterHost;
  }

  /**
   * Rolls the host back to an earlier copy of its disk, and sometimes kills another node at the same moment. If a
   * rollback is not safe yet, may take a copy instead.
   */
  #setBack(host: ClusterHost): void {
    const { hosts, random, mayDamage } = this.#options;
    const others = hosts.filter((other) => other !== host);
    if (
      !mayDamage(host) ||
      !host.past.isKnownToBePast(
        host.member,
        others.map(({ disks }) => disks),
      )
    ) {
      if (random.chance(1, 2) && !host.disks.hasBadBlock) host.past.keep(host.disks, host.member);
      return;
    }
    host.met("disk rolled back");
    host.setBack();
    const [second] = shuffled(others, random);
    if (second === undefined || !random.chance(1, 2)) return;
    second.met("killed beside a disk that was set back");
    second.crash("beside a disk that was set back");
  }

  /** Chooses the host for a fault: a leader half of the time, otherwise any host. */
  #target(): ClusterHost {
    const { random } = this.#options;
    const leader = random.chance(1, 2) ? this.#leader() : undefined;
    return leader?.host ?? this.#anyHost();
  }

  #leader(): Leader | undefined {
    const { random, openGroups } = this.#options;
    const groups = openGroups();
    return this.#leaderOf(groups[random.below(groups.length)] as number);
  }

  /** Returns the leader of a random Raft group. Only those can change their members. */
  #raftLeader(): Leader | undefined {
    const { random, openGroups, checkerOf } = this.#options;
    const groups = openGroups().filter((group) => checkerOf(group)?.engine === "raft");
    return this.#leaderOf(groups[random.below(Math.max(1, groups.length))] ?? 0);
  }

  #leaderOf(number: number, isForRepair = false): Leader | undefined {
    const { checkerOf, hosts } = this.#options;
    const member = checkerOf(number)?.leader()?.member;
    if (member === undefined) return undefined;
    const host = hosts.find(({ node }) => node === nodeOf(member));
    const group = host?.process?.groups.find((other) => other.group === number);
    const isUp = isForRepair ? host?.incarnation.alive === true : host?.isReachable === true;
    return host === undefined || group === undefined || !isUp || host.isPaused ? undefined : { host, group };
  }

  #partition(host: ClusterHost): void {
    if (this.#isPartitioned) return;
    const { random, network, hosts, swarm, scheduler, isOn } = this.#options;
    const nodes = hosts.map(({ node }) => node);
    const { name, cut } = drawPartition(nodes, host.node, random);
    const isFlapping = random.chance(1, 4);
    host.met(isFlapping ? `flapping: ${name}` : name);
    network.setCut(cut, true);
    this.#isPartitioned = true;
    const untilUs = scheduler.nowUs + random.below(swarm.partitionUsMax);
    if (isFlapping) this.#flap(cut, untilUs, false);
    scheduler.schedule(untilUs - scheduler.nowUs, undefined, () => {
      this.#isPartitioned = false;
      if (isOn()) network.setCut(cut, false);
    });
  }

  /** Cuts a leader's outgoing links. Its proposals then stay in its log until another leader's entries replace them. */
  #strand(host: ClusterHost): void {
    if (this.#isPartitioned) return;
    const { network, hosts, scheduler, isOn, random, swarm } = this.#options;
    host.met("stranded with a change");
    const others = hosts.filter((other) => other !== host);
    const cut = others.map(({ node }): DirectedLink => [host.node, node]);
    network.setCut(cut, true);
    this.#isPartitioned = true;
    scheduler.schedule(random.below(swarm.partitionUsMax), undefined, () => {
      this.#isPartitioned = false;
      if (isOn()) network.setCut(cut, false);
    });
  }

  #flap(cut: readonly DirectedLink[], untilUs: number, isCut: boolean): void {
    const { random, network, scheduler, isOn } = this.#options;
    scheduler.schedule(random.below(flapUsMax), undefined, () => {
      if (!isOn() || scheduler.nowUs >= untilUs) return;
      network.setCut(cut, isCut);
      this.#flap(cut, untilUs, !isCut);
    });
  }

  #slowLinks(host: ClusterHost): void {
    const { random, network, hosts, swarm, scheduler, isOn } = this.#options;
    host.met("slow links");
    const others = hosts.filter(({ node }) => node !== host.node).map(({ node }) => node);
    // Slow down one direction or both.
    const ways = random.below(3);
    const links = [
      ...(ways === 1 ? [] : others.map((node): DirectedLink => [host.node, node])),
      ...(ways === 0 ? [] : others.map((node): DirectedLink => [node, host.node])),
    ].filter(() => random.chance(3, 4));
    network.setSlow(links, random.below(slowUsMax));
    scheduler.schedule(random.below(swarm.partitionUsMax), undefined, () => {
      if (isOn()) network.setSlow(links, 0);
    });
  }

  /**
   * Delays the messages to a leader by a little more than an election timeout, then cuts its outgoing links. While the
   * others elect a new leader and continue, the old one receives their stale acknowledgements.
   */
  #lateEchoes(): void {
    const host = this.#leader()?.host;
    if (host === undefined || this.#isPartitioned) return;
    const { random, network, hosts, swarm, scheduler, isOn } = this.#options;
    const others = hosts.filter((other) => other !== host);
    const electionUs = swarm.electionTicks * swarm.tickMs * 1000;
    const slowUs = Math.floor((electionUs * (11 + random.below(7))) / 10);
    const inward = others.map(({ node }): DirectedLink => [node, host.node]);
    const outward = others.map(({ node }): DirectedLink => [host.node, node]);
    host.met("late echoes");
    this.#isPartitioned = true;
    network.setSlow(inward, slowUs);
    scheduler.schedule(slowUs + random.below(electionUs), undefined, () => {
      if (isOn()) network.setCut(outward, true);
    });
    scheduler.schedule(4 * electionUs, undefined, () => {
      this.#isPartitioned = false;
      if (!isOn()) return;
      network.setCut(outward, false);
      network.setSlow(inward, 0);
    });
  }

  #pause(host: ClusterHost): void {
    const { random, swarm, scheduler } = this.#options;
    if (!host.incarnation.alive || host.isPaused) return;
    host.met("paused");
    const incarnation: ProcessIncarnation = host.incarnation;
    host.pause();
    // Most pauses are short.
    const longest = random.chance(1, 2) ? swarm.pauseUsMax : Math.max(1, Math.floor(swarm.pauseUsMax / 20));
    scheduler.schedule(pauseUsMin + random.below(longest), undefined, () => {
      if (host.incarnation === incarnation) host.resume();
    });
  }

  /** In some runs, sets all clocks days ahead while the clients begin. A single wrong clock is outvoted, and seldom raises a doubt. */
  #strayEarly(): void {
    const { hosts, logTimeMs, random } = this.#options;
    if (logTimeMs() === 0 || !this.#anyHost().isReachable) return;
    this.#hasStrayed = true;
    if (!random.chance(1, 3)) return;
    for (const host of hosts) {
      host.met("wall clock days off for a moment");
      host.wall.stray(strayMs + host.node * straysApartMs, strayUsMax);
    }
  }

  #jump(host: ClusterHost): void {
    const { random, logTimeMs } = this.#options;
    // Until every log has a time, a node cannot tell that its clock is wrong.
    if (random.chance(1, 3) && logTimeMs() > 0) {
      host.met("wall clock days off for a moment");
      // Each machine has an error of its own. A majority whose clocks agree to the second is trusted, by design.
      const byMs = strayMs + host.node * straysApartMs;
      return host.wall.stray(random.chance(2, 3) ? byMs : -byMs, random.below(strayUsMax));
    }
    if (random.chance(1, 4)) {
      host.met("all wall clocks jump, as after a suspend");
      for (const each of this.#options.hosts) each.wall.jump(suspendMs);
      return;
    }
    const byMs = wallJumpsMs[random.below(wallJumpsMs.length)] as number;
    host.met(byMs < 0 ? "wall clock set back" : "wall clock set forward");
    host.wall.jump(byMs);
  }

  get #hasRoomForSwitch(): boolean {
    const { hosts, isAhead } = this.#options;
    const groups = new Set(hosts.flatMap(({ process }) => process?.groups.map(({ group }) => group) ?? []));
    return [...groups].filter(isAhead).length < failedSwitchesMax;
  }

  /** Starts an engine switch, sometimes two at once. Sometimes the node that started it loses power soon after. */
  #switch(host: ClusterHost): void {
    const { random, swarm, scheduler, isOn, shards } = this.#options;
    if (!this.#hasRoomForSwitch) return;
    const draw = (): string => swarm.engines[random.below(swarm.engines.length)] as string;
    const shard = shards() === 1 ? 0 : random.below(shards());
    host.reconfigure(draw(), shard);
    if (random.chance(1, 4)) this.#anyHost().reconfigure(draw(), shard);
    if (!random.chance(1, 4)) return;
    const { incarnation } = host;
    scheduler.schedule(random.below(switchUsMax), undefined, () => {
      if (!isOn() || host.incarnation !== incarnation || !incarnation.alive) return;
      host.met("killed during a switch");
      host.crash("during a switch");
    });
  }

  /** Moves a shard to other nodes. Sometimes all its nodes change, and sometimes the previous move is not finished. */
  #place(host: ClusterHost): void {
    const { random, hosts } = this.#options;
    // Shard 0 is on every node.
    const shard = 1 + random.below(Math.max(1, this.#options.shards() - 1));
    const drawn = [1, 2, 3, 3, 3, 5][random.below(6)] as number;
    // A shard with fewer than three replicas cannot survive a lost disk, and a damaged disk may not be detected yet.
    const count = hosts.some(({ isUnsound }) => isUnsound) ? Math.max(3, drawn) : drawn;
    // The cluster refuses nodes that it knows to be down, so most requests name none.
    const joined = hosts.filter(({ isRetired, member }) => !isRetired && member !== undefined);
    const running = joined.filter(({ incarnation }) => incarnation.alive);
    const present = running.length >= count && random.chance(3, 4) ? running : joined;
    const to = shuffled(present, random)
      .slice(0, count)
      .map(({ name }) => name);
    host.operate("move of a shard", { type: "moveShard", shard, to });
    this.#mayCancel(shard);
  }

  /** Splits a random range of slots, or a single slot, off a random shard. */
  #split(host: ClusterHost): void {
    const { random, swarm, shards, progress } = this.#options;
    // Operators would leave no room for a split by the planner, so it goes first.
    if (swarm.plansShards && shards() === swarm.shards) return;
    if (progress() < (splitsAfter[shards() - swarm.shards] ?? Infinity)) return;
    const shard = random.below(shards());
    const ranges = host.process?.slotsOf(shard)?.ranges ?? [];
    const numbers = ranges.flatMap(([first, last]) => Array.from({ length: last - first + 1 }, (_, i) => first + i));
    if (numbers.length === 0) return;
    const from = random.below(numbers.length);
    const count = random.chance(1, 4) ? 1 : 1 + random.below(Math.max(1, numbers.length - 1));
    const [lowest, highest] = [numbers[from] as number, numbers[from + count - 1] ?? Infinity];
    const slots = ranges
      .map(([first, last]) => ({ first: Math.max(first, lowest), last: Math.min(last, highest) }))
      .filter(({ first, last }) => first <= last);
    // Shard 0 may lose all its slots.
    const all = shard === 0 && from % 4 === 0 ? ranges.map(([first, last]) => ({ first, last })) : undefined;
    host.operate("split of a shard", { type: "splitShard", shard, slots: all ?? slots });
    this.#mayCancel(shard);
  }

  #merge(host: ClusterHost): void {
    const { random, swarm, shards, progress } = this.#options;
    const present = Array.from({ length: shards() }, (_, shard) => shard).filter(
      (shard) => shard === 0 || (host.process?.slotsOf(shard)?.size ?? 0) > 0,
    );
    const [one, other] = shuffled(present, random);
    if (one === undefined || other === undefined || progress() < mergesAfter * (shards() - present.length)) return;
    const [shard, into] = one === 0 ? [other, one] : [one, other];
    // A new shard may be the planner's, which merges it by itself.
    if (swarm.plansShards && shard >= swarm.shards) return;
    host.operate("merge of shards", { type: "mergeShards", shard, into });
    this.#mayCancel(shard);
  }

  /** Sometimes cancels the work that was just requested for a shard, before or after its point of no return. */
  #mayCancel(shard: number): void {
    const { random, scheduler, isOn, effects } = this.#options;
    if (!random.chance(2, 5)) return;
    // The operator retries, because the node may be down, or the work may not have started yet.
    let attemptsLeft = cancelAttempts;
    const cancel = (): void => {
      if (!isOn() || attemptsLeft-- <= 0) return;
      this.#anyHost().operate("cancel", { type: "cancelShardWork", shard }, () => {
        attemptsLeft = 0;
        effects.count("work on a shard cancelled");
      });
      scheduler.schedule(random.below(cancelUsMax), undefined, cancel);
    };
    scheduler.schedule(random.below(cancelUsMax), undefined, cancel);
  }

  /** Asks the cluster to switch the engine of all its logs, or to change its leader. */
  #request(host: ClusterHost): void {
    const { random, swarm, scheduler } = this.#options;
    if (!host.isReachable) return;
    const [engine] = shuffled(swarm.engines, random);
    const maySwitch = scheduler.nowUs >= this.#nextSwitchRequestUs && this.#hasRoomForSwitch;
    if (engine !== undefined && maySwitch) {
      this.#nextSwitchRequestUs = 1.5 * scheduler.nowUs;
      host.operate("request to switch", { type: "switchEngine", engine }, "operator switched the engine");
    } else {
      const to = this.#anyHost().name;
      host.operate("request to transfer", { type: "transferLeadership", to }, "operator chose the leader");
    }
  }

  #outage(): void {
    const { service, scheduler, random, hosts } = this.#options;
    if (service === undefined) return;
    if (random.chance(1, 2)) return this.#cutOff(service, this.#anyHost());
    const fault = random.chance(1, 3) ? "isFull" : "isDown";
    for (const host of hosts) host.metOften(fault === "isFull" ? "datastore full" : "datastore down");
    service[fault] = true;
    scheduler.schedule(random.below(outageUsMax), undefined, () => (service[fault] = false));
  }

  /** Damages batches in the datastore, and kills a node, so that its successor has to read them. */
  #damageBatches(host: ClusterHost): void {
    const { service, scheduler, random } = this.#options;
    if (!host.isReachable || service?.damageBatches(random) !== true) return;
    host.met("killed after damage to batches");
    host.crash("after damage to batches");
    scheduler.schedule(random.below(2 * outageUsMax), undefined, () => service.putBatchesBack());
  }

  /** Cuts one node off from the datastore, and mostly from its peers too, or pauses it. The peers then evict it. */
  #cutOff({ cutOff }: ClusterService, host: ClusterHost): void {
    const { random, network, hosts, scheduler } = this.#options;
    const [way, { node, incarnation }] = [random.below(4), host];
    const others = way === 0 ? [] : hosts.filter((other) => other !== host);
    const links = others.flatMap((other): DirectedLink[] => [
      [node, other.node],
      [other.node, node],
    ]);
    host.met(way === 1 ? "paused and cut off" : "cut off from the datastore");
    if (way === 1) host.pause();
    cutOff.add(node);
    network.setCut(links, true);
    scheduler.schedule(random.below(2 * outageUsMax), undefined, () => {
      if (!this.#options.isOn()) return;
      cutOff.delete(node);
      network.setCut(links, false);
      if (host.incarnation === incarnation) host.resume();
    });
  }

  #orderlyStop(host: ClusterHost): void {
    if (!host.isReachable || host.isPaused) return;
    host.met("orderly stop");
    host.stop();
  }

  #transfer(): void {
    const leader = this.#leader();
    if (leader === undefined) return;
    const { voters } = leader.group.inspect().configuration;
    const to = voters[this.#options.random.below(Math.max(1, voters.length))];
    if (to === undefined) return;
    leader.host.met("leadership transferred");
    leader.group.transferLeadership(to);
  }

  /** Removes, adds or replaces a voter of a Raft group. At least two voters remain. */
  #changeMembers(): void {
    const leader = this.#raftLeader();
    const { random, hosts, swarm } = this.#options;
    if (leader === undefined || hosts.some((host) => host.isUnsound)) return;
    const { configuration } = leader.group.inspect();
    const { voters, learners } = configuration;
    const living = hosts.map(({ member }) => member).filter((member) => member !== undefined) as MemberId[];
    const nodesIn = voters.map(nodeOf);
    const outside = living.filter((member) => !nodesIn.includes(nodeOf(member)));
    const next = new Set(voters);
    const [leaving] = shuffled(voters, random);
    const [coming] = shuffled(outside, random);
    if (leaving !== undefined && voters.length > 1 && random.chance(2, 3)) next.delete(leaving);
    if (coming !== undefined && random.chance(2, 3)) next.add(coming);
    if (next.size < 2) return;
    const ascending = [...next].sort((left, right) => left - right);
    leader.host.met("members changed");
    if (swarm.partitions > 0 && random.chance(1, 3)) this.#strand(leader.host);
    const remaining = learners.filter((member) => !next.has(member));
    // The change may be refused or have an unknown outcome; the configuration shows the result.
    Promise.resolve(leader.group.changeMembers(ascending, remaining)).catch(() => undefined);
    // Like an operator, repeat the change in the other groups, but sometimes miss one.
    for (const group of this.#options.openGroups()) {
      const other = group === leader.group.group || random.chance(1, 4) ? undefined : this.#leaderOf(group);
      if (other?.group.engine === "raft")
        Promise.resolve(other.group.changeMembers(ascending, [])).catch(() => undefined);
    }
  }

  /**
   * Undoes the removals of {@link #changeMembers}: adds each missing member again, as a learner. Also uses a leader
   * whose node does not serve yet, because that node may be waiting for the removed one.
   */
  letIn(hosts: readonly ClusterHost[]): void {
    for (const group of this.#options.openGroups()) {
      const leader = this.#leaderOf(group, true);
      const placed = hosts.filter(
        ({ node, awaitsReplacement }) => !awaitsReplacement && this.#options.belongs(group, node),
      );
      if (leader?.group.engine === "raft") this.#letInto(leader, placed);
    }
  }

  /**
   * Switches all logs to Raft, as an operator would. Other nodes could never write to a log that stays on one node's
   * disk.
   */
  shareLogs(hosts: readonly ClusterHost[]): void {
    const { scheduler, shards } = this.#options;
    if (scheduler.nowUs < this.#sharedAtUs + switchUsMax) return;
    this.#sharedAtUs = scheduler.nowUs;
    for (const host of hosts) for (let shard = 0; shard < shards(); shard++) host.reconfigure("raft", shard);
  }

  #letInto(leader: Leader, hosts: readonly ClusterHost[]): void {
    const { voters, learners, outgoing } = leader.group.inspect().configuration;
    const members = hosts.map(({ member }) => member).filter((member) => member !== undefined) as MemberId[];
    // A node with a new disk asks to join by itself, and replaces its old member if that is still in the group.
    const nodesIn = [...voters, ...learners].map(nodeOf);
    const missing = members.filter((member) => !nodesIn.includes(nodeOf(member)));
    if (missing.length === 0 || outgoing.length > 0) return;
    const listening = [...learners, ...missing].sort((left, right) => left - right);
    Promise.resolve(leader.group.changeMembers(voters, listening)).catch(() => undefined);
  }
}
