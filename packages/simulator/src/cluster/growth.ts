/**
 * The operators of a cluster that grows and shrinks again. They start more nodes, which join. Then they drain the same
 * number of nodes (not always the new ones), one at a time, remove them, and switch them off permanently. Failed
 * requests are retried.
 */
import { unknownNodeText } from "@quipu/cluster";
import { QuipuError, type Random } from "@quipu/core";
import type { Effects } from "../effects.ts";
import { check } from "../failure.ts";
import type { ProcessIncarnation, Scheduler } from "../scheduler.ts";
import type { ClusterHost } from "./host.ts";
import type { NodeUnderTest } from "./node-under-test.ts";
import { shuffled } from "./partitions.ts";
import { nameOf } from "./peer-ports.ts";
import type { Standing } from "./standing.ts";
import type { ClusterSwarm } from "./swarm.ts";

export interface GrowthOptions {
  readonly random: Random;
  readonly swarm: ClusterSwarm;
  readonly scheduler: Scheduler;
  readonly hosts: readonly ClusterHost[];
  readonly standing: Standing;
  readonly effects: Effects;
  readonly guard: (action: () => void) => void;
  readonly note: (text: string) => void;
}

/** After this time the planner knows the load, and prepares the shards for a new node. */
const busyUs = 3_000_000;
/** The time within which all new nodes are started. */
const joinUsMax = 1_000_000;
const cancelUsMax = 2_000_000;
const lookEveryUs = 100_000;
/** The longest time for which a removed node keeps running. */
const farewellUsMax = 1_000_000;
/**
 * The share of the fault phase for which the operators wait until all nodes are full members. After it, they start to
 * remove nodes anyway.
 */
const timeoutShare = 1 / 3;
/** The virtual time until which the last node to leave waits for a split by the planner. */
const splitUsMax = 30_000_000;

export class Growth {
  readonly #options: GrowthOptions;
  /** The hosts that must still leave, in order. */
  #leaving: ClusterHost[] | undefined;
  /** Identifies the removal request in progress. */
  #asked: object | undefined;

  constructor(options: GrowthOptions) {
    this.#options = options;
  }

  /** True if the cluster is back to its initial size, or does not grow at all. */
  get isOver(): boolean {
    const { swarm, hosts } = this.#options;
    return !swarm.grows || hosts.filter(({ hasLeft }) => hasLeft).length === swarm.nodes - swarm.initialMembers;
  }

  get text(): string {
    const { hosts } = this.#options;
    const names = (of: readonly ClusterHost[]): string => of.map(({ node }) => node).join();
    return `left: ${names(hosts.filter(({ hasLeft }) => hasLeft))}, to go: ${names(this.#leaving ?? [])}`;
  }

  start(): void {
    const { swarm, hosts, scheduler, random, note, guard } = this.#options;
    if (!swarm.grows) return;
    const firstUs = swarm.plansShards && random.chance(2, 3) ? busyUs : 0;
    for (const host of hosts.slice(swarm.initialMembers)) {
      scheduler.schedule(firstUs + random.below(joinUsMax), undefined, () => {
        note(`node ${host.node} is new`);
        host.isRetired = false;
        guard(() => host.start());
      });
    }
    scheduler.schedule(firstUs + joinUsMax, undefined, () => this.#look(scheduler.nowUs));
  }

  #look(sinceUs: number): void {
    const { scheduler, standing, hosts, guard, swarm } = this.#options;
    if (this.isOver) return;
    const isPatient = scheduler.nowUs - sinceUs < swarm.chaosMsMax * 1000 * timeoutShare;
    if (this.#leaving === undefined && (standing.isFull(hosts) || !isPatient)) this.#choose();
    const [next] = this.#awaitsSplit() ? [] : (this.#leaving ?? []);
    // The cluster does not know a node that has not joined yet.
    if (next?.member !== undefined && this.#asked === undefined)
      guard(() => (swarm.isInDatastore ? this.#end(next) : this.#ask(next)));
    scheduler.schedule(lookEveryUs, undefined, () => this.#look(sinceUs));
  }

  /** True while the last node stays for the planner, which splits nothing in a cluster of three. */
  #awaitsSplit(): boolean {
    const { swarm, effects, scheduler } = this.#options;
    const isDue = swarm.plansShards && effects.get("planner split a shard") === 0;
    return isDue && this.#leaving?.length === 1 && scheduler.nowUs < splitUsMax;
  }

  #choose(): void {
    const { random, hosts, swarm, note } = this.#options;
    this.#leaving = shuffled(hosts, random).slice(0, swarm.nodes - swarm.initialMembers);
    note(`have to go: ${this.#leaving.map(({ node }) => node).join()}`);
  }

  /** Ends a node in a datastore as an autoscaler does: with a signal, and with a kill soon after. */
  #end(leaving: ClusterHost): void {
    const { guard, scheduler, random, effects } = this.#options;
    this.#asked = {};
    this.#leaving?.shift();
    leaving.isRetired = true;
    if (!leaving.isPaused) leaving.stop();
    scheduler.schedule(random.below(farewellUsMax), undefined, () => {
      this.#asked = undefined;
      effects.count("node left the cluster");
      guard(() => leaving.leave());
    });
  }

  #ask(leaving: ClusterHost): void {
    const { hosts, guard, scheduler, random, note } = this.#options;
    const host = shuffled(hosts, random).find(({ isReachable, isPaused }) => isReachable && !isPaused);
    if (host?.process === undefined) return;
    const { incarnation } = host;
    const request = {};
    this.#asked = request;
    const isAnswered = (): boolean => {
      const isHeard = incarnation.alive && this.#asked === request;
      if (isHeard) this.#asked = undefined;
      return isHeard;
    };
    leaving.isLeaving = true;
    // Another operator disagrees, in whichever phase. The request then fails, and is made again.
    if (random.chance(1, 4)) {
      const cancel = { type: "drain", name: nameOf(leaving.node), isCancelled: true } as const;
      scheduler.schedule(random.below(cancelUsMax), undefined, () => host.operate("cancel", cancel, "drain cancelled"));
    }
    remove(host.process, nameOf(leaving.node)).then(
      () => {
        if (!isAnswered()) return;
        this.#leaving?.shift();
        this.#options.effects.count("node left the cluster");
        note(`node ${leaving.node} is out of the cluster`);
        guard(() => this.#checkGone(leaving.node));
        scheduler.schedule(random.below(farewellUsMax), undefined, () => guard(() => leaving.leave()));
      },
      (error: unknown) => {
        if (!isAnswered()) return;
        note(`node ${leaving.node} stays for now: ${String(error)}`);
        guard(() => {
          if (!(error instanceof QuipuError)) throw error;
        });
      },
    );
    this.#watch(request, incarnation);
  }

  /** Checks that nothing needs a node which the cluster has said can be switched off. */
  #checkGone(node: number): void {
    const needed = this.#options.standing.neededBy(node);
    check(
      needed.length === 0,
      "placement",
      () => `node ${node} may go, says the cluster, but ${needed.join()} need it`,
    );
  }

  /** Abandons `request` if the process that executes it dies. */
  #watch(request: object, incarnation: ProcessIncarnation): void {
    if (this.#asked !== request) return;
    if (!incarnation.alive) this.#asked = undefined;
    else this.#options.scheduler.schedule(lookEveryUs, undefined, () => this.#watch(request, incarnation));
  }
}

/** Drains and removes a node, as the provisioner does. Resolves when the node may be switched off. */
async function remove(asked: NodeUnderTest, name: string): Promise<void> {
  try {
    await asked.operate({ type: "drain", name, isCancelled: false });
    await asked.operate({ type: "remove", name });
  } catch (error) {
    // The answer to an earlier attempt may have been lost.
    if (!(error instanceof QuipuError && error.message.includes(unknownNodeText(name)))) throw error;
  }
}
