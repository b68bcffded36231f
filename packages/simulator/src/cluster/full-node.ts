/**
 * Fills the memory or the disk of one node during the faults, and leaves it full while they heal. If the others can do
 * without it, they must soon refuse nothing, and answer every request. Only then does it get room, and has to return.
 */
import type { Random } from "@quipu/core";
import { refusedKeysText } from "quipudb/admin/shortage-texts";
import type { Effects } from "../effects.ts";
import { check } from "../failure.ts";
import type { Scheduler } from "../scheduler.ts";
import type { ChainCheckers } from "./chain-checkers.ts";
import type { ClusterHost } from "./host.ts";
import type { Load } from "./load.ts";
import type { Standing } from "./standing.ts";
import type { ClusterSwarm } from "./swarm.ts";

export interface FullNodeOptions {
  readonly random: Random;
  readonly swarm: ClusterSwarm;
  readonly scheduler: Scheduler;
  readonly hosts: readonly ClusterHost[];
  readonly standing: Standing;
  readonly chains: ChainCheckers;
  readonly effects: Effects;
  readonly load: Load;
  readonly note: (text: string) => void;
}

const beginUsMax = 4_000_000;
/** Refusals go on for five seconds after the last shortage of the faults, which may itself last two. */
const refusalUsMax = 9_000_000;
/** The node gets room after this time if the others still need it. */
const neededUsMax = 12_000_000;

export class FullNode {
  readonly #options: FullNodeOptions;
  /** Undefined before it is full, and null after it has got room. */
  #host: ClusterHost | null | undefined;
  #healingSinceUs: number | undefined;
  #spareSinceUs: number | undefined;
  #hasServed = false;

  constructor(options: FullNodeOptions) {
    this.#options = options;
  }

  start(): void {
    const { random, swarm, scheduler, hosts, note } = this.#options;
    if (!swarm.minorityStaysFull) return;
    scheduler.schedule(random.below(beginUsMax), undefined, () => {
      if (this.#host === null) return;
      const host = (this.#host = hosts[random.below(hosts.length)] as ClusterHost);
      // At 99 %, its memory does not let it return, even if the others need it.
      host.fullness = random.chance(1, 2) ? { disk: 100 } : { memory: random.chance(1, 2) ? 87 : 99 };
      note(`node ${host.node} stays full: ${JSON.stringify(host.fullness)}`);
    });
  }

  /** Called while the cluster heals. Returns true once no node is full. */
  advance(): boolean {
    const [host, { scheduler, hosts, load, effects, note }] = [(this.#host ??= null), this.#options];
    if (host === null) return true;
    const { nowUs } = scheduler;
    const others = hosts.filter((other) => other !== host && !other.isRetired);
    this.#healingSinceUs ??= nowUs;
    // Until a node that has just started has heard the others, it cannot know that they do without it.
    if (host.isReachable && !this.#hasServed) [this.#hasServed, this.#spareSinceUs] = [true, undefined];
    this.#spareSinceUs = this.#isSpare(host, others) ? (this.#spareSinceUs ?? nowUs) : undefined;
    if (this.#spareSinceUs === undefined) {
      if (nowUs - this.#healingSinceUs < neededUsMax) return false;
    } else {
      if (nowUs - this.#spareSinceUs < refusalUsMax) return false;
      for (const other of others) checkStatus(other, host);
      if (!load.isResolved) return false;
      effects.count("majority served beside a full node");
    }
    note(`node ${host.node} has room again`);
    host.fullness = {};
    this.#host = null;
    return false;
  }

  #isSpare(host: ClusterHost, others: readonly ClusterHost[]): boolean {
    const { swarm, chains, standing } = this.#options;
    const isCalm = chains.placements.areSettled && !chains.isMerging && !chains.isSwitching;
    // A full node drops out only for nodes that are ready (K3), and one that was sick stands aside for some more seconds.
    const areReady = others.every(({ isReachable, process }) => isReachable && process?.isAside === false);
    if (!isCalm || host.isRetired || !areReady) return false;
    if (!swarm.isInDatastore) return standing.haveMajorities(others);
    const machines = host.process?.machines ?? [];
    return machines.every((machine, shard) => !machine || others.some(({ process }) => process?.serves(shard)));
  }
}

function checkStatus({ name, process }: ClusterHost, full: ClusterHost): void {
  const cluster = process?.status?.cluster;
  const refusal = cluster ? refusedKeysText(cluster) : undefined;
  check(refusal === undefined, "sick-minority", () => `only ${full.name} is full, and ${name} says: ${refusal}`);
}
