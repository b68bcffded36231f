/**
 * Reads and changes the {@link Placement} of each shard. Placements are registers of the cluster's metadata, of which
 * every node has a copy.
 */
import { QuipuError } from "@quipu/core";
import type { MetadataStore, Subscription } from "@quipu/log";
import { drainingKey, placementKey, replicasKey } from "../metadata/register-names.ts";
import { decodePlacement, encodePlacement, type Placement } from "./placement.ts";

/**
 * The allowed values for the default number of replicas. An even number tolerates no more failures than the odd number
 * below it.
 */
export const replicaCounts = [1, 3, 5, 7] as const;
const replicasDefault = 3;

/** The limit on compare-and-set attempts while other nodes also change the register. */
const attemptsMax = 20;

interface Decoded {
  readonly version: number;
  readonly placement: Placement;
}

export class Placements {
  #metadata: MetadataStore;
  /** A cache of the decoded registers, by shard. */
  readonly #decoded: Map<number, Decoded> = new Map();

  constructor(metadata: MetadataStore) {
    this.#metadata = metadata;
  }

  /** Returns this node's copy of the shard's placement. Undefined if every node has a replica. */
  of(shard: number): Placement | undefined {
    const key = placementKey(shard);
    const stored = this.#metadata.known?.(key);
    if (stored === undefined) return undefined;
    const known = this.#decoded.get(shard);
    if (known?.version === stored.version) return known.placement;
    const placement = decodePlacement(key, stored.value);
    this.#decoded.set(shard, { version: stored.version, placement });
    return placement;
  }

  /** Calls `onChange` when a placement may have changed. */
  watch(onChange: () => void): Subscription {
    return this.#metadata.watch?.(onChange) ?? { close: () => undefined };
  }

  /**
   * Changes a placement by compare-and-set, and resolves to the result. `step` gets the current placement, possibly
   * several times, and returns the same object if there is nothing to do. Rejects with the metadata store's error if
   * there is no quorum.
   */
  async change(
    shard: number,
    step: (present: Placement | undefined) => Placement | undefined,
  ): Promise<Placement | undefined> {
    const key = placementKey(shard);
    if (shard === 0) {
      throw onEveryNode();
    }
    for (let attempt = 0; attempt < attemptsMax; attempt++) {
      const stored = await this.#metadata.get(key);
      const present = stored === undefined ? undefined : decodePlacement(key, stored.value);
      const next = step(present);
      if (next === undefined || next === present) return present;
      if (await this.#metadata.compareAndSet(key, stored?.version ?? 0, encodePlacement(next))) return next;
    }
    throw new QuipuError(
      "OVERLOADED",
      `the placement of shard ${shard} was not changed: too many nodes change it at once`,
    );
  }

  /** The default number of replicas of a shard, used unless an operator places it by hand. */
  get replicas(): number {
    const stored = this.#metadata.known?.(replicasKey);
    const replicas = stored === undefined ? replicasDefault : Number(new TextDecoder().decode(stored.value));
    return replicaCounts.find((count) => count === replicas) ?? replicasDefault;
  }

  /**
   * Sets the default number of replicas; the planner then adjusts the shards. Rejects with INVALID_ARGUMENT unless it
   * is in {@link replicaCounts}.
   */
  async setReplicas(replicas: number): Promise<void> {
    if (!replicaCounts.some((count) => count === replicas)) {
      throw new QuipuError("INVALID_ARGUMENT", `a shard has ${replicaCounts.join(", ")} replicas, not ${replicas}`);
    }
    await this.#set(replicasKey, String(replicas));
  }

  /** Stores the default number of replicas at bootstrap. The first initial member to store a number wins. */
  async initializeReplicas(replicas: number): Promise<void> {
    const value = new TextEncoder().encode(String(replicas));
    if ((await this.#metadata.get(replicasKey)) === undefined)
      await this.#metadata.compareAndSet(replicasKey, 0, value);
  }

  /** The numbers of the nodes that are being drained. They get no replicas and no leaderships. */
  get draining(): readonly number[] {
    const stored = this.#metadata.known?.(drainingKey);
    const text = stored === undefined ? "" : new TextDecoder().decode(stored.value);
    return text === "" ? [] : text.split(" ").map(Number);
  }

  async setDraining(nodes: readonly number[]): Promise<void> {
    await this.#set(drainingKey, nodes.join(" "));
  }

  async #set(key: string, text: string): Promise<void> {
    const stored = await this.#metadata.get(key);
    const value = new TextEncoder().encode(text);
    if (stored !== undefined && new TextDecoder().decode(stored.value) === text) return;
    if (await this.#metadata.compareAndSet(key, stored?.version ?? 0, value)) return;
    throw new QuipuError("OVERLOADED", `another request changed "${key}" of the cluster at the same time; retry`);
  }
}

/** Returns the error for an attempt to place shard 0. */
export function onEveryNode(): QuipuError {
  return new QuipuError("INVALID_ARGUMENT", "shard 0 has the system database, and so a replica on every node");
}
