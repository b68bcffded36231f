/** Brings the cluster's feature level into force on this node (docs/design/state-machine.md#feature-levels). */
import { versionError, type VersionRange } from "@quipu/core";
import { Controller, longRestMs } from "@quipu/shard";
import type { ClusterControllerContext } from "./controller-context.ts";

/** The feature levels of a node. */
export interface NodeLevels {
  /** The highest level that it supports. */
  readonly max: number;
  /** See {@link FeatureLevelController.levelInForce}. */
  readonly inForce: number;
}

export interface FeatureLevelOptions extends ClusterControllerContext {
  /** The levels that this node supports. */
  readonly supported: VersionRange;
  /** Records the level in the data directory, so that an older version refuses it before it changes anything. */
  readonly store: (level: number) => Promise<void> | undefined;
}

const intervalMs = 1_000;

export class FeatureLevelController {
  readonly #options: FeatureLevelOptions;
  readonly #controller: Controller;
  #storedLevel = 0;

  constructor(options: FeatureLevelOptions) {
    this.#options = options;
    const { clock, monitor, onFatal } = options;
    const reconcile = (): Promise<void> => this.reconcile();
    const work = { name: "feature level", intervalMs, restMs: longRestMs, reconcile };
    this.#controller = new Controller({ clock, monitor, onFatal }, work);
  }

  /** The level that is in force in the data directory and in all replicas that serve here. */
  get levelInForce(): number {
    return Math.min(this.#storedLevel, ...this.#serving.map(({ machine }) => machine.featureLevel));
  }

  get #serving() {
    return this.#options.shards.all().filter(({ isServing }) => isServing);
  }

  /** Runs a pass now. Rejects if the level cannot be stored. */
  async reconcile(): Promise<void> {
    const { topology, supported, store, onFatal } = this.#options;
    const level = topology.featureLevel;
    // Only a node that was rolled back while the upgrade was being finished gets here.
    const unsupported = versionError("the cluster has feature level", level, supported);
    if (unsupported !== undefined) return onFatal(unsupported);
    if (level > this.#storedLevel) await store(level);
    this.#storedLevel = Math.max(this.#storedLevel, level);
    // Any record raises the level of its shard, but an idle shard has none.
    for (const { machine, parts } of this.#serving) if (machine.featureLevel < level) parts.replica?.moveTime();
    // A cluster that began with the states of another one continues at their level.
    const highest = Math.max(...this.#serving.map(({ machine }) => machine.featureLevel));
    if (highest <= level) return;
    await topology.change({ type: "raiseFeatureLevel", level: highest });
    await store(highest);
  }

  /** Runs the first pass, because a process may stop before its first interval. A failure is left to later passes. */
  async start(): Promise<void> {
    await this.#controller.attempt(() => this.reconcile());
  }

  close(): Promise<void> {
    return this.#controller.close();
  }
}
