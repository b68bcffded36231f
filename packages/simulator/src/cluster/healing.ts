/**
 * The second phase of a run, without faults. Every request must be answered, and all nodes must reach the same state
 * and be voters again. Then all stop, start once more, and must have the same state. Each step polls until its
 * condition holds. Some runs end with a sickness (run/sickness-trial.ts).
 */
import type { Random } from "@quipu/core";
import { hasUnsplitFiles } from "../state-store.ts";
import { strayUsMax } from "../clock.ts";
import type { Effects } from "../effects.ts";
import { check, SimulationFailure } from "../failure.ts";
import type { RecordHistory } from "../model/record-history.ts";
import type { Scheduler } from "../scheduler.ts";
import type { SimulatedArchive } from "./archive-location.ts";
import type { ConsensusChecker } from "./checker.ts";
import type { ClusterCoverage } from "./cluster-state.ts";
import type { ChainCheckers } from "./chain-checkers.ts";
import type { Chaos } from "./chaos.ts";
import { isPossible } from "./features.ts";
import type { FullNode } from "./full-node.ts";
import type { Growth } from "./growth.ts";
import type { ClusterHost } from "./host.ts";
import type { Load } from "./load.ts";
import type { SimulatedNetwork } from "./network.ts";
import { type DirectedLink, drawLastingCut, shuffled } from "./partitions.ts";
import { scatter } from "./scattered-damage.ts";
import type { ClusterService } from "./service.ts";
import type { Standing } from "./standing.ts";
import type { ClusterSwarm, SicknessName } from "./swarm.ts";

export interface HealingOptions {
  readonly random: Random;
  readonly swarm: ClusterSwarm;
  readonly scheduler: Scheduler;
  readonly network: SimulatedNetwork;
  readonly service: ClusterService | undefined;
  readonly hosts: readonly ClusterHost[];
  readonly archive: SimulatedArchive | undefined;
  readonly load: Load;
  readonly effects: Effects;
  readonly chaos: Chaos;
  readonly standing: Standing;
  readonly growth: Growth;
  readonly fullNode: FullNode;
  readonly isUpgrading: () => boolean;
  readonly chains: ChainCheckers;
  readonly checkerOf: (group: number) => ConsensusChecker | undefined;
  readonly histories: readonly RecordHistory[];
  readonly coverage: ClusterCoverage;
  readonly checkStates: (host: ClusterHost) => void;
  /** Called when the cluster is at rest and checked, before its nodes stop. */
  readonly healed: () => void;
  /** Begins the last phase, which ends the run. */
  readonly trySickness: (sickness: SicknessName, hasCut: boolean) => void;
  readonly guard: (action: () => void) => void;
  readonly note: (text: string) => void;
}

/** The time that healing may take, excluding the quiet time, before the run counts as stuck. */
const healingMsMax = 57_000;
/** Old records are kept this long for a standby. A merge waits for one of their few groups, and a damaged segment for its trim. */
const keptForStandbyMs = 60_000;
/** The quiet time: the cluster must still be converged after it. */
const quietMs = 3_000;
/**
 * The quiet time for a single node. Its wall clock is trusted once it has run evenly for a minute. An idle replica
 * checks the clock every five seconds, so it may see both the last jump and the end of that minute five seconds late.
 * The clock may also still stray when the quiet time begins.
 */
const quietAloneMs = 75_000 + strayUsMax / 1000;
/** The time within which the replica's own ticks must have removed everything that has expired. */
const overdueMsMax = 1_000;
const evictionMsMax = 30_000;
/** The rest of the healing waits until a full node has got room. */
const fullMsMax = 21_000;
/** Nodes leave one at a time, and the planner waits ten seconds before each merge. So each of these gets this much time. */
const shrinkStepMs = 12_000;
const lookEveryUs = 50_000;

type Step = "resolving" | "quiet" | "stopping" | "restarting" | "sick" | "done";

export class Healing {
  readonly #options: HealingOptions;
  #step: Step = "resolving";
  #sinceUs = 0;
  #hasDamaged = false;
  /** The {@link #size} when the healing began, and the least since. A cluster that splits and merges in turns gains no time. */
  #sizes = { first: 0, least: 0 };
  #hasDamagedLogs = false;
  /** True if the cluster was converged after the last quiet time. A single node then trusts its clock. */
  #wasQuiet = false;
  /** The host that is paused until it is evicted. Null once it has woken up. */
  #sleeper: ClusterHost | null | undefined;
  /** The permanent cut, until it is made. */
  #cut: readonly DirectedLink[] = [];

  constructor(options: HealingOptions) {
    this.#options = options;
  }

  get step(): Step {
    return this.#step;
  }

  /** Ends the run without further checks. */
  end(): void {
    this.#step = "done";
  }

  get #quietMs(): number {
    return this.#options.swarm.nodes === 1 ? quietAloneMs : quietMs;
  }

  /** The number of nodes and shards. */
  get #size(): number {
    const { hosts, histories, chains } = this.#options;
    const shards = histories.filter((_, shard) => !chains.placements.hasEnded(shard));
    return hosts.filter(({ hasLeft }) => !hasLeft).length + shards.length;
  }

  begin(): void {
    const { scheduler, network, service, swarm, hosts, random, note } = this.#options;
    note("healing");
    this.#sinceUs = scheduler.nowUs;
    this.#sizes = { first: this.#size, least: this.#size };
    network.heal();
    service?.heal();
    if (swarm.minorityStaysDead) this.#retireMinority();
    const nodes = this.#living.map(({ node }) => node);
    const cut = drawLastingCut(nodes, swarm.linkStaysCut, random);
    // Nothing refuses to end a node in a datastore, even if it is the last one that could relay.
    this.#cut = swarm.isInDatastore && swarm.grows && swarm.initialMembers < 3 ? [] : cut;
    for (const host of hosts) host.lastRefusal = "";
    for (const host of hosts) host.resume();
    this.#look();
  }

  /** Fails the run if healing takes too long. Called after each event. */
  checkTime(): void {
    // The last phase has limits of its own, and its time is not that of the healing.
    if (this.#step === "sick" || this.#step === "done") return;
    const { scheduler, hosts, load, standing, chains, histories, growth, swarm } = this.#options;
    const needsTrim = swarm.merges > 0 || this.#hasDamagedLogs;
    const msMax = healingMsMax + this.#quietMs + (needsTrim && swarm.isFollowed ? keptForStandbyMs : 0);
    // Clients that were refused for a time in doubt can only finish once the clock is trusted.
    const doubtMs = this.#options.effects.get("refused for a time in doubt") > 0 ? quietAloneMs : 0;
    // A node is evicted late if it has just refuted a suspicion, or after an outage of the datastore.
    const evictionsMs = swarm.isInDatastore ? (2 * evictionMsMax * swarm.membershipPercent) / 100 : 0;
    const fullMs = swarm.minorityStaysFull ? fullMsMax : 0;
    const shrinkMs = (this.#sizes.first - this.#sizes.least) * shrinkStepMs;
    if (scheduler.nowUs - this.#sinceUs <= (msMax + doubtMs + evictionsMs + fullMs + shrinkMs) * 1000) return;
    // A single node refuses what needs a damaged file. Once it has that file back, nothing is excused.
    if (hosts.some((host) => host.repairOnlyCopy())) {
      this.#sinceUs = scheduler.nowUs;
      return;
    }
    const nodes = hosts.map((host) => {
      const positions = host.process?.machines.map((machine) => machine?.appliedLsn ?? "none").join();
      const at = host.isReachable ? ` at ${positions}` : "";
      return `node ${host.node} ${host.phase} as ${host.member}${at} ${host.process?.describe() ?? ""}`;
    });
    const ends = histories.map(({ lastLsn }) => lastLsn).join();
    throw new SimulationFailure(
      "not-live",
      `${msMax} ms without faults and not done (${this.#options.isUpgrading() ? "upgrading" : this.#step}): ${load.waiting}; ` +
        `${nodes.join("; ")}; ${standing.text()}; ${chains.text}; placed ${chains.placements.text}; ${growth.text}; the logs end at ${ends}`,
    );
  }

  /** Kills some hosts permanently: fewer than half of the voters, and none that others may need to recover. A datastore needs only one. */
  #retireMinority(): void {
    const { standing, random, note, coverage, swarm } = this.#options;
    const living = this.#living;
    const chosen = swarm.isInDatastore
      ? shuffled(living, random).slice(1 + random.below(living.length - 1))
      : standing.expendable(random);
    for (const host of chosen) {
      host.isRetired = true;
      host.crash("for ever");
      note(`node ${host.node} stays dead`);
      coverage.count("minority dead for ever", "healing");
    }
  }

  /** Cuts one link permanently. Two nodes that cannot reach each other must still serve if a third reaches both. */
  #cutOneLink(): void {
    const { swarm, network, note, coverage } = this.#options;
    const cut = this.#cut;
    // Only nodes of a cluster relay. So a bootstrap needs all its links, and a node without an identity is no third one.
    const needed = this.#living.filter(({ node, isDamaged }) => isDamaged || node <= Math.max(3, swarm.initialMembers));
    if (cut.length === 0 || !needed.every(({ hasIdentity }) => hasIdentity)) return;
    this.#cut = [];
    network.setCut(cut, true);
    note(`for ever cut: ${cut.map((ends) => ends.join(" to ")).join(", ")}`);
    coverage.count("link cut for ever", "healing");
  }

  get #living(): readonly ClusterHost[] {
    return this.#options.hosts.filter((host) => !host.isRetired);
  }

  #look(): void {
    if (this.#step === "done") return;
    const { guard, scheduler } = this.#options;
    this.#sizes.least = Math.min(this.#sizes.least, this.#size);
    this.#cutOneLink();
    guard(() => this.#advance());
    scheduler.schedule(lookEveryUs, undefined, () => this.#look());
  }

  #advance(): void {
    const { chaos, chains, load, scheduler, swarm, guard, checkStates, note } = this.#options;
    const living = this.#living;
    switch (this.#step) {
      case "resolving":
        // Only nodes that an operator removed are added again; the others must come back by themselves.
        if (swarm.memberChanges > 0) chaos.letIn(living);
        if (chains.goesOnAlone && swarm.nodes > 1) chaos.shareLogs(living);
        if (!this.#options.fullNode.advance()) {
          // The full node waits for all clients, and a standby for a merge.
          if (swarm.isFollowed && swarm.minorityStaysFull) this.#mergeOnce();
          return;
        }
        if (this.#options.isUpgrading()) return;
        if (!this.#evictOnce() || !this.#mergeOnce() || !load.isResolved || !this.#isConverged()) return;
        // Damage is a fault, so the time without faults begins again.
        if (this.#damageOnce()) this.#sinceUs = scheduler.nowUs;
        load.finish?.();
        if (!load.isResolved) return;
        this.#step = "quiet";
        scheduler.schedule((this.#wasQuiet ? quietMs : this.#quietMs) * 1000, undefined, () =>
          guard(() => this.#quiet()),
        );
        return;
      case "stopping":
        if (living.some((host) => host.phase !== "down")) return;
        note("all start again");
        this.#step = "restarting";
        // The datastore alone must have everything.
        if (swarm.isInDatastore) for (const host of living) host.wipe();
        for (const host of living) host.start();
        return;
      case "restarting":
        if (!this.#isConverged()) return;
        living.forEach(checkStates);
        note(`done: ${this.#text}`);
        return this.#trySickness();
      default:
    }
  }

  #trySickness(): void {
    const { sickness, linkStaysCut, nodes } = this.#options.swarm;
    if (sickness === "none" || nodes === 1 || this.#living.length === 1) return this.end();
    this.#step = "sick";
    // With a cut, less can be demanded.
    const hasCut = linkStaysCut !== "none" && this.#options.random.chance(1, 4);
    if (!hasCut) this.#options.network.heal();
    this.#options.trySickness(sickness, hasCut);
  }

  /**
   * Pauses a node in a datastore until its peers have evicted it, which takes longer than the faults of most runs.
   * Returns true if that is over, or not due.
   */
  #evictOnce(): boolean {
    const { swarm, chains, random } = this.#options;
    if (this.#sleeper === null || !isPossible["evicted node rejoined"](swarm)) return true;
    if (this.#sleeper === undefined) {
      const [host, other] = shuffled(this.#living, random).filter(({ isReachable }) => isReachable);
      if (other !== undefined) (this.#sleeper = host)?.pause();
    } else if (!chains.registered.includes(this.#sleeper.number) || !this.#sleeper.isPaused) {
      this.#sleeper.resume();
      this.#sleeper = null;
    }
    return false;
  }

  /** Asks for a merge if the faults have let none through, so that the last requests meet one. Returns true if none is due. */
  #mergeOnce(): boolean {
    const { swarm, chains, histories, random } = this.#options;
    if (swarm.merges === 0 || swarm.shards === 1) return true;
    if (histories.some((_, shard) => chains.placements.hasEnded(shard))) return true;
    // In a crowded cluster, the operator follows the advice of the refusal.
    if (this.#living.some(({ lastRefusal }) => lastRefusal.includes("has no room for a copy")))
      for (const host of this.#living) host.hasMoreMemory = true;
    if (!chains.isMerging)
      shuffled(this.#living, random)[0]?.operate("merge of shards", { type: "mergeShards", shard: 1, into: 0 });
    return false;
  }

  /**
   * Damages files before the last requests: on all nodes in different places if that is possible, or else on one. During
   * the faults, the other nodes are seldom sound enough for that. Returns true if this call has damaged any.
   */
  #damageOnce(): boolean {
    const { swarm, random, chains } = this.#options;
    if (swarm.badBlocks === 0 || this.#hasDamaged) return false;
    const living = this.#living;
    const areSound = living.length > 1 && !living.some(({ isUnsound }) => isUnsound);
    const places = areSound
      ? scatter(
          living.map(({ disks }) => disks.disk),
          0,
          random,
        )
      : undefined;
    // A log on one node is read from its files, and not only from memory.
    if (areSound && !swarm.isInDatastore && !chains.isKeptAlone && random.chance(1, 2)) {
      for (const host of living) {
        const place = host.disks.placeInLog(random);
        if (place !== undefined) host.damageAt(place);
      }
      this.#hasDamaged = this.#hasDamagedLogs = true;
      living[0]?.met("logs of all nodes damaged");
    }
    if (places !== undefined) {
      for (const [at, place] of places.entries()) living[at]?.damageAt(place);
      this.#hasDamaged = true;
      living[0]?.met("all replicas damaged");
    }
    if (this.#hasDamaged) return true;
    const [host, ...others] = shuffled(living, random);
    // Shard 0 is on every node.
    this.#hasDamaged = others.some(({ isUnsound }) => !isUnsound) && host?.damageBlock(0) === true;
    return this.#hasDamaged;
  }

  /** True if all nodes serve, have applied everything and are voters again, and nothing is in progress. */
  #isConverged(): boolean {
    const { histories, load, standing, chains, growth, swarm } = this.#options;
    const isUpToDate = (host: ClusterHost): boolean => {
      const machines = host.process?.machines ?? [];
      if (!host.isReachable || host.disks.hasBadBlock || machines.length !== histories.length) return false;
      if (machines.some((machine) => machine?.failure !== undefined)) return false;
      const isPlacedRight = histories.every(({ lastLsn }, shard) => {
        return machines[shard]?.appliedLsn === (chains.placements.isOn(shard, host.number) ? lastLsn : undefined);
      });
      return isPlacedRight && load.isQuiet(machines.filter((machine) => machine !== undefined));
    };
    const isFull = swarm.isInDatastore || standing.isFull(this.#living);
    const isSettled = growth.isOver && chains.placements.areSettled && !chains.isMerging && isFull;
    if (!isSettled || !this.#areNodesThere()) return false;
    return this.#living.every(isUpToDate) && this.#areChainsWhole();
  }

  /** True if no register names a node that has left, or in a datastore a process that has ended. */
  #areNodesThere(): boolean {
    const { hosts, chains, swarm } = this.#options;
    const named = [...chains.placements.nodes, ...chains.registered];
    const living = this.#living.map(({ number }) => number);
    if (swarm.isInDatastore)
      return chains.registered.length === living.length && named.every((n) => living.includes(n));
    return !hosts.some(({ node, hasLeft }) => hasLeft && named.includes(node));
  }

  /**
   * True if no switch is in progress, all nodes use the current chains, and groups that no chain names are deleted from
   * their disks.
   */
  #areChainsWhole(): boolean {
    const { chains, histories, checkerOf } = this.#options;
    if (!chains.areBootstrapped) return true;
    const isSealed = chains.lastGroups.some((group) => checkerOf(group)?.registry.sealedAt !== undefined);
    if (chains.isSwitching || isSealed) return false;
    const named = [...chains.openGroups, ...chains.sealedGroups];
    return this.#living.every(
      ({ number: node, chains: adopted, process }) =>
        histories.every((_, shard) => {
          return !chains.placements.isOn(shard, node) || adopted[shard]?.version === chains.of(shard).version;
        }) &&
        (process?.groupsMade ?? []).every((group) => {
          return chains.isOn(group, node) && (named.includes(group) || chains.isAhead(group));
        }),
    );
  }

  /**
   * True if a node's log no longer continues its checkpoint. Beyond `followerPinBytes`, the others drop a sealed segment
   * without waiting for it, and its disk has the shard again only with its next checkpoint.
   */
  #hasGap(): boolean {
    return this.#living.some(({ chains, process }) =>
      chains.some(({ segments: [first] }, shard) => process?.hasUnstoredBelow(shard, first?.base ?? 1)),
    );
  }

  #quiet(): void {
    const { checkStates, load, note, swarm, histories, archive } = this.#options;
    const isRewriting = this.#living.some(({ process }) => process?.machines.some(hasUnsplitFiles));
    this.#wasQuiet = this.#isConverged();
    if (!this.#wasQuiet || archive?.isSettled === false || isRewriting || (swarm.recovers && this.#hasGap())) {
      // A tick, or a disk error from before the healing: wait until it is quiet again.
      this.#step = "resolving";
      return;
    }
    archive?.checkComplete();
    for (const host of this.#living) {
      if (swarm.nodes === 1) checkExpiry(host);
      checkStates(host);
    }
    // No node needs to have all shards, and all replicas of a shard have just shown the same state.
    const replicas = this.#living.map(({ process }) => process?.machines ?? []);
    load.checkStates(histories.map((_, shard) => replicas.find((machines) => machines[shard] !== undefined)?.[shard]));
    this.#options.healed();
    this.#step = "stopping";
    note("all stop");
    for (const host of this.#living) host.stop();
  }

  get #text(): string {
    return this.#options.histories
      .map((history) => `${history.lastLsn} records, state ${history.hashAt(history.lastLsn)}`)
      .join("; ");
  }
}

function checkExpiry({ process }: ClusterHost): void {
  const [machine] = process?.machines ?? [];
  const overdueMs = (process?.handler?.stampNowMs() ?? 0) - (machine?.nextDueMs ?? 0);
  check(overdueMs < overdueMsMax, "expiry", () => `something is due for ${overdueMs} ms and still there`);
}
