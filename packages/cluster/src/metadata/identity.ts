/**
 * A node's identity, stored in a register of its metadata file: its cluster, its node number, the generation of its
 * disk, the incarnation of its replicas, and whether other nodes may rely on its log.
 *
 * A node makes promises (votes, acknowledgements) only after its state "member" is durable. So a log that is found in
 * the state "new" was never relied on, and is recreated. In the state "member", a missing or damaged log means that
 * promises may be lost. The node then first stores a new generation, which makes it a different member.
 */
import { generationMax, type MemberId, memberOf } from "@quipu/consensus";
import { QuipuError, type Random, requireSupported } from "@quipu/core";
import type { MetadataStore } from "@quipu/log";
import { featureLevelMax, featureLevelMin } from "@quipu/state";
import { OwnRegister } from "./own-register.ts";
import type { StoredMap } from "./stored-map.ts";

/** The folder of a node's metadata file, in its data directory. */
export const clusterMetadataDirectory = "metadata";

/** The durable identity of a cluster node. */
export interface ClusterIdentity {
  /** The format of the data directory. {@link IdentityRegister} sets it. */
  readonly format?: number;
  /** The feature level of the cluster, as far as this node has learned it. */
  readonly featureLevel?: number;
  readonly cluster: number;
  readonly node: number;
  /** Distinguishes the members that this node has been: 0 for an initial member on its first disk, otherwise random. */
  readonly generation: number;
  /** After a lost log: the last earlier generation that has stored the cluster's metadata. A recovery may need that. */
  readonly formerGeneration?: number | undefined;
  /** The incarnation of the last replica that was started here. Each is higher than all earlier ones. */
  readonly incarnation: number;
  readonly state: "new" | "member";
  /** The node numbers with which the cluster was bootstrapped. Empty on a node that joined. */
  readonly initialMembers: readonly number[];
  /**
   * The position above which the log of shard 0 begins, if the initial member brings a recovered state. 0 if the log
   * begins at 1.
   */
  readonly startsAfter: number;
  /** The shards of a recovered cluster. Absent if it has only one. */
  readonly shards?: RecoveredShards | undefined;
  /** The `InitialTopology` that a recovered cluster takes from the one that it replaces. */
  readonly inherited?: object | undefined;
}

export interface RecoveredShards {
  readonly map: StoredMap;
  /** For each shard except 0, the position above which its log begins. */
  readonly startAfter: readonly (readonly [shard: number, position: number])[];
}

/** Returns the position above which a shard's log begins when this initial member bootstraps its cluster. */
export function startOf({ startsAfter, shards }: ClusterIdentity, shard: number): number {
  return shard === 0 ? startsAfter : (shards?.startAfter.find(([of]) => of === shard)?.[1] ?? 0);
}

/** Raise it when a stored name or layout changes. A node would otherwise take the old data for damaged or absent. */
const format = 4;
const incarnationMax = 0xffff_ffff;

export class IdentityRegister extends OwnRegister<ClusterIdentity> {
  #raising: Promise<number> | undefined;

  constructor(file: MetadataStore) {
    super(file, "identity", isIdentity);
  }

  /** Also rejects with VERSION_TOO_OLD or VERSION_TOO_NEW if this version does not support the directory. */
  override async load(max: number = featureLevelMax): Promise<ClusterIdentity | undefined> {
    const identity = await super.load();
    if (identity === undefined) return undefined;
    requireSupported("the data directory has format", identity.format ?? 1, format);
    if (identity.featureLevel !== undefined)
      requireSupported("the data directory has feature level", identity.featureLevel, { min: featureLevelMin, max });
    return identity;
  }

  /** Records the cluster's feature level, unless a higher one is recorded. */
  raiseFeatureLevel(level: number): Promise<void> {
    return this.update(() => ({ ...this.present, featureLevel: Math.max(level, this.present.featureLevel ?? 0) }));
  }

  override store(identity: ClusterIdentity): Promise<void> {
    return super.store({ ...identity, format });
  }

  get present(): ClusterIdentity {
    if (this.value === undefined) throw new QuipuError("LOG_CORRUPT", "the node has no identity yet");
    return this.value;
  }

  get member(): MemberId {
    return memberOf(this.present.node, this.present.generation);
  }

  /**
   * Durably raises the incarnation above all earlier ones and above `above`. Replicas of several shards that start
   * together share one. That is safe because each shard has its own log, and only one replica on this node at a time.
   */
  async raiseIncarnation(above: number = 0): Promise<number> {
    for (;;) {
      this.#raising ??= this.#raise(above).finally(() => (this.#raising = undefined));
      const raised = await this.#raising;
      if (raised > above) return raised;
    }
  }

  async #raise(above: number): Promise<number> {
    const incarnation = Math.max(this.present.incarnation, above) + 1;
    if (incarnation > incarnationMax) {
      throw new QuipuError(
        "DATA_DIRECTORY_UNUSABLE",
        `${incarnationMax} replicas were started; no incarnation numbers are left`,
      );
    }
    await this.update(() => ({ ...this.present, incarnation }));
    return incarnation;
  }
}

/** Draws a generation that differs from `last` and from 0, which is reserved for an initial member's first disk. */
export function newGeneration(random: Random, last: number | undefined): number {
  for (;;) {
    const generation = 1 + random.below(generationMax);
    if (generation !== last) return generation;
  }
}

function isIdentity(value: Partial<ClusterIdentity>): boolean {
  // Another format may have other fields. `load` refuses it, and does not call it damaged.
  if (typeof value.format === "number" && value.format !== format) return true;
  const { cluster, node, generation, incarnation, state, initialMembers, startsAfter } = value;
  const numbers = [cluster, node, generation, incarnation, startsAfter];
  const isNumbers = numbers.every((number) => Number.isSafeInteger(number));
  return isNumbers && (state === "new" || state === "member") && Array.isArray(initialMembers);
}
