/** Kills all nodes of a cluster in a datastore at once, and deletes their disks. It aims at work that is half done. */
import type { Random } from "@quipu/core";
import type { Effect, Effects } from "../effects.ts";
import type { Scheduler } from "../scheduler.ts";
import type { DatastoreChecker } from "./datastore-checker.ts";
import type { ClusterHost } from "./host.ts";

export interface TotalLossOptions {
  readonly random: Random;
  readonly scheduler: Scheduler;
  readonly hosts: readonly ClusterHost[];
  readonly datastore: DatastoreChecker;
  readonly effects: Effects;
  readonly isOn: () => boolean;
  /** The share of their requests that clients have made. */
  readonly progress: () => number;
}

/** A state of the cluster. One in `looks` looks at it strikes, until a loss has met it. */
interface Moment {
  readonly effect: Effect;
  readonly looks: number;
  readonly holds: boolean;
}

const lookEveryUs = 5_000;

export class TotalLoss {
  readonly #options: TotalLossOptions;

  constructor(options: TotalLossOptions) {
    this.#options = options;
  }

  start(): void {
    const { scheduler, isOn } = this.#options;
    scheduler.schedule(lookEveryUs, undefined, () => {
      if (!isOn()) return;
      this.#look();
      this.start();
    });
  }

  #look(): void {
    const { hosts, random, effects } = this.#options;
    if (!hosts.some(({ isReachable }) => isReachable)) return;
    const moments = this.#moments.filter(({ holds }) => holds);
    if (!moments.some(({ effect, looks }) => effects.get(effect) === 0 && random.chance(1, looks))) return;
    for (const { effect } of moments) effects.count(effect);
    for (const host of hosts) {
      host.met("all nodes lost");
      host.wipe();
    }
  }

  get #moments(): readonly Moment[] {
    const { datastore, hosts, progress } = this.#options;
    const { isSplitting, isTied, isMerging, isMergeCertain, isUploading } = datastore.work;
    const isCoordinating = hosts.some(({ process }) => (process?.transactionsInFlight ?? 0) > 0);
    // The later steps of splits and merges are short, and hurt most.
    return [
      { effect: "all nodes lost", looks: isUploading ? 50 : 500, holds: true },
      { effect: "all nodes lost in a split", looks: isSplitting ? 250 : 10, holds: isTied },
      { effect: "all nodes lost in a merge", looks: isMergeCertain ? 50 : 200, holds: isMerging },
      { effect: "all nodes lost in a transaction", looks: 100, holds: isCoordinating && progress() > 0.1 },
    ];
  }
}
