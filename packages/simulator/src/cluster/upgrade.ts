/**
 * Upgrades a cluster during the faults. It is created by a version with a lower feature level. In some runs, nodes then go
 * up and back, so an early write at the new level makes an old node fail. At last the operator
 * restarts the remaining old nodes, and asks to finish the upgrade even before that is done. If the faults prevent that,
 * it must succeed during the healing.
 */
import type { Random } from "@quipu/core";
import { featureLevelMax } from "@quipu/state";
import type { Effects } from "../effects.ts";
import type { Scheduler } from "../scheduler.ts";
import { type ClusterHost, olderFeatureLevel } from "./host.ts";

export interface UpgradeOptions {
  readonly random: Random;
  readonly scheduler: Scheduler;
  readonly hosts: readonly ClusterHost[];
  readonly effects: Effects;
  readonly rollbacks: number;
  /** False if the run may end with a node that is down, so that the upgrade cannot be finished. */
  readonly mustFinish: boolean;
  readonly hasFaults: () => boolean;
  /** The share of their requests that clients have made. */
  readonly progress: () => number;
}

const stepUsMax = 100_000;
/** The share of a run after which the operator decides that in any case. */
const finishesAfter = 0.5;

export class Upgrade {
  readonly #options: UpgradeOptions;
  #rollbacksLeft: number;
  #isFinished = false;

  constructor(options: UpgradeOptions) {
    this.#options = options;
    this.#rollbacksLeft = options.rollbacks;
  }

  get isOver(): boolean {
    const { mustFinish, hasFaults } = this.#options;
    return this.#isFinished || (!mustFinish && !hasFaults());
  }

  start(): void {
    const { scheduler, random } = this.#options;
    scheduler.schedule(random.below(stepUsMax), undefined, () => {
      if (this.isOver) return;
      this.#step();
      this.start();
    });
  }

  #step(): void {
    const { hosts, random, progress, hasFaults } = this.#options;
    const serving = hosts.filter(({ isReachable, isPaused }) => isReachable && !isPaused);
    // A restart takes much of a run, so a node of the new version goes back as soon as it serves.
    const newer = serving.find(({ runningLevel }) => runningLevel === featureLevelMax);
    const host = newer ?? serving[random.below(Math.max(1, serving.length))];
    if (host === undefined) return;
    if (progress() > finishesAfter || !hasFaults()) this.#rollbacksLeft = 0;
    if (this.#rollbacksLeft === 0) return this.#finish(host, serving);
    const isBack = host === newer;
    if (isBack) this.#rollbacksLeft -= 1;
    else if (hosts.some(({ installedLevel }) => installedLevel === featureLevelMax) && !random.chance(1, 10)) return;
    host.installedLevel = isBack ? olderFeatureLevel : featureLevelMax;
    if (isBack) this.#options.effects.count("node rolled back");
    this.#restart(host);
  }

  #finish(host: ClusterHost, serving: readonly ClusterHost[]): void {
    const { hosts, effects } = this.#options;
    for (const each of hosts) {
      each.installedLevel = featureLevelMax;
      // The cluster may not know such a node yet, and would be right to refuse it.
      if (each.runningLevel < featureLevelMax && each.phase === "starting") each.crash("for another version");
    }
    host.operate("request to finish the upgrade", { type: "upgrade", isFinish: true }, () => {
      // A cluster of old nodes answers that it has nothing to finish.
      if (this.#isFinished || host.process?.status?.cluster?.featureLevel !== featureLevelMax) return;
      this.#isFinished = true;
      effects.count("upgrade finished");
    });
    for (const each of serving) if (each.runningLevel < featureLevelMax) this.#restart(each);
  }

  #restart(host: ClusterHost): void {
    host.met("restarted with another version");
    if (this.#options.random.chance(1, 3)) host.crash("for another version");
    else host.stop();
  }
}
