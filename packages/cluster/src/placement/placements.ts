/** The {@link Placement} of each shard, in registers of the cluster's metadata, which every node knows. */
import { QuipuError } from "@quipu/core";
import type { MetadataStore, Subscription } from "@quipu/log";
import { drainingKey, placementKey, replicasKey } from "../metadata/register-names.ts";
import { decodePlacement, encodePlacement, type Placement } from "./placement.ts";

/** Numbers of replicas that a cluster can have by default: an even number survives no more failures than the odd one below. */
export const replicaCounts = [1, 3, 5, 7] as const;
const replicasDefault = 3;

/** Attempts to be the next to change a register, among nodes that all want to. */
const attemptsMax = 20;

export interface PlacementsOptions {
  /** Absent `known`: the nodes are in front of a service, and every one has all shards. */
  readonly metadata: Pick<MetadataStore, "get" | "compareAndSet" | "known" | "watch">;
}

interface Decoded {
  readonly version: number;
  readonly placement: Placement;
}

export class Placements {
  readonly #metadata: PlacementsOptions["metadata"];
  /** By shard: a register is decoded once. */
  readonly #decoded: Map<number, Decoded> = new Map();

  constructor({ metadata }: PlacementsOptions) {
    this.#metadata = metadata;
  }

  /** As this node knows it. Undefined: every node of the cluster has a replica. */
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
   * Changes one placement. `step` gets the present one, perhaps several times, because others may be faster; it returns the same object
   * if there is nothing to do. Resolves to what is stored then. Rejects as the metadata store does without a quorum.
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
    throw new QuipuError("OVERLOADED", `the placement of shard ${shard} was not changed: too many change it at once`);
  }

  /** How many replicas a shard gets that nobody places by hand. */
  get replicas(): number {
    const stored = this.#metadata.known?.(replicasKey);
    const replicas = stored === undefined ? replicasDefault : Number(new TextDecoder().decode(stored.value));
    return replicaCounts.find((count) => count === replicas) ?? replicasDefault;
  }

  /** The planner follows. Rejects with INVALID_ARGUMENT if no cluster can have that number. */
  async setReplicas(replicas: number): Promise<void> {
    if (!replicaCounts.some((count) => count === replicas)) {
      throw new QuipuError("INVALID_ARGUMENT", `a shard has ${replicaCounts.join(", ")} replicas, not ${replicas}`);
    }
    await this.#set(replicasKey, String(replicas));
  }

  /** The first initial member of a cluster that says a number is right. */
  async found(replicas: number): Promise<void> {
    const value = new TextEncoder().encode(String(replicas));
    if ((await this.#metadata.get(replicasKey)) === undefined)
      await this.#metadata.compareAndSet(replicasKey, 0, value);
  }

  /** Numbers of nodes that are to be switched off: they get no replicas and lead nothing. */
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

export function onEveryNode(): QuipuError {
  return new QuipuError("INVALID_ARGUMENT", "shard 0 has the system database, and so a replica on every node");
}
