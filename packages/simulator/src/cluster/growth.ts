/**
 * What the operators of a cluster do that grows and shrinks again: they start more nodes, which join; then they empty as many nodes, one after
 * another and not always the new ones, take them out, and switch them off for ever. Each request may fail, and is repeated then.
 */
import { QuipuError, type Random } from "@quipu/core";
import type { Effects } from "../effects.ts";
import { check } from "../failure.ts";
import type { ProcessIncarnation, Scheduler } from "../scheduler.ts";
import type { ClusterHost } from "./host.ts";
import { shuffled } from "./partitions.ts";
import type { Standing } from "./standing.ts";
import type { ClusterSwarm } from "./swarm.ts";

export interface GrowthOptions {
  readonly random: Random;
  readonly swarm: ClusterSwarm;
  readonly scheduler: Scheduler;
  readonly hosts: readonly ClusterHost[];
  readonly standing: Standing;
  readonly effects: Effects;
  /** The host that leads the cluster and can be asked. */
  readonly leader: () => ClusterHost | undefined;
  readonly guard: (action: () => void) => void;
  readonly note: (text: string) => void;
}

/** All nodes have come by then. */
const joinUsMax = 1_000_000;
const lookEveryUs = 100_000;
/** A node that was taken out runs on for at most this long. */
const farewellUsMax = 1_000_000;
/** The operators do not always wait until the last node is a full member: only for this part of the time with faults. */
const timeoutShare = 1 / 3;

export class Growth {
  readonly #options: GrowthOptions;
  /** Those that have to go, the next one first. */
  #leaving: ClusterHost[] | undefined;
  /** The request that a node carries out. */
  #asked: object | undefined;

  constructor(options: GrowthOptions) {
    this.#options = options;
  }

  /** As many nodes as at first remain. */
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
    for (const host of hosts.slice(swarm.initialMembers)) {
      scheduler.schedule(random.below(joinUsMax), undefined, () => {
        note(`node ${host.node} is new`);
        host.isRetired = false;
        guard(() => host.start());
      });
    }
    scheduler.schedule(joinUsMax, undefined, () => this.#look(scheduler.nowUs));
  }

  #look(sinceUs: number): void {
    const { scheduler, standing, hosts, guard, swarm } = this.#options;
    if (this.isOver) return;
    const isPatient = scheduler.nowUs - sinceUs < swarm.chaosMsMax * 1000 * timeoutShare;
    if (this.#leaving === undefined && (standing.isFull(hosts) || !isPatient)) this.#choose();
    const [next] = this.#leaving ?? [];
    if (next !== undefined && this.#asked === undefined) guard(() => this.#ask(next));
    scheduler.schedule(lookEveryUs, undefined, () => this.#look(sinceUs));
  }

  #choose(): void {
    const { random, hosts, swarm, note } = this.#options;
    this.#leaving = shuffled(hosts, random).slice(0, swarm.nodes - swarm.initialMembers);
    note(`have to go: ${this.#leaving.map(({ node }) => node).join()}`);
  }

  #ask(leaving: ClusterHost): void {
    const { leader, guard, scheduler, random, note } = this.#options;
    const host = leader();
    if (host?.process === undefined) return;
    const { incarnation } = host;
    const request = {};
    this.#asked = request;
    const isAnswered = (): boolean => {
      const isHeard = incarnation.alive && this.#asked === request;
      if (isHeard) this.#asked = undefined;
      return isHeard;
    };
    host.process.letGo(leaving.node).then(
      (isOut) => {
        if (!isAnswered() || !isOut) return;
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

  /** The cluster has answered that the node can be switched off. */
  #checkGone(node: number): void {
    const needed = this.#options.standing.neededBy(node);
    check(
      needed.length === 0,
      "placement",
      () => `node ${node} may go, says the cluster, but ${needed.join()} need it`,
    );
  }

  /** A request ends with the process that carries it out. */
  #watch(request: object, incarnation: ProcessIncarnation): void {
    if (this.#asked !== request) return;
    if (!incarnation.alive) this.#asked = undefined;
    else this.#options.scheduler.schedule(lookEveryUs, undefined, () => this.#watch(request, incarnation));
  }
}
