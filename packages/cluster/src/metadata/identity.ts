/**
 * Who a node is, in a register of its metadata file: cluster, node number, generation (of its disk), incarnation (of its
 * process and its replicas), and whether its log may be relied upon.
 *
 * A member may have promised something only after its identity says "member", and that is durable before its log is
 * opened; so a log that is found under "new" was never spoken of, and is made again. From then on a log that is gone or
 * damaged means that promises may be lost: the node takes a new generation, durably, before anything else, and is
 * another member from there on.
 */
import { type MemberId, memberOf, generationMax } from "@quipu/consensus";
import { QuipuError, type Random } from "@quipu/core";
import type { MetadataStore } from "@quipu/log";
import type { StoredMap } from "./stored-map.ts";

export interface ClusterIdentity {
  readonly cluster: number;
  readonly node: number;
  /** 0 for an initial member on its first disk; else random. */
  readonly generation: number;
  /** Of the last replica that was started here; each is higher than all before it. */
  readonly incarnation: number;
  readonly state: "new" | "member";
  /** Logs begun under this generation: one that a crash left half-made is not gone on with. */
  readonly attempt: number;
  /** Node numbers that the cluster was bootstrapped with, as this node was told; empty in one that joined. */
  readonly initialMembers: readonly number[];
  /**
   * The log of shard 0 begins above this position: that of the cluster whose state the initial member recovered. 0: at 1.
   */
  readonly startsAfter: number;
  /** Of a recovered cluster of several shards. */
  readonly shards?: RecoveredShards | undefined;
}

export interface RecoveredShards {
  readonly map: StoredMap;
  /** Shards beside 0, with the position above which the log of each begins. */
  readonly startAfter: readonly (readonly [shard: number, position: number])[];
}

/** Above which position the log of a shard begins that this initial member's cluster is bootstrapped with. */
export function startOf({ startsAfter, shards }: ClusterIdentity, shard: number): number {
  return shard === 0 ? startsAfter : (shards?.startAfter.find(([of]) => of === shard)?.[1] ?? 0);
}

const identityKey = "identity";
const incarnationMax = 0xffff_ffff;

export class IdentityRegister {
  readonly #metadata: MetadataStore;
  #identity: ClusterIdentity | undefined;
  #version = 0;
  #raising: Promise<number> | undefined;

  constructor(metadata: MetadataStore) {
    this.#metadata = metadata;
  }

  /** Undefined on a disk without identity. */
  async load(): Promise<ClusterIdentity | undefined> {
    const stored = await this.#metadata.get(identityKey);
    if (stored === undefined) return undefined;
    this.#version = stored.version;
    this.#identity = decode(stored.value);
    return this.#identity;
  }

  get present(): ClusterIdentity {
    if (this.#identity === undefined) throw new QuipuError("LOG_CORRUPT", "the node has no identity yet");
    return this.#identity;
  }

  get member(): MemberId {
    return memberOf(this.present.node, this.present.generation);
  }

  /** Durable when it resolves. */
  async store(identity: ClusterIdentity): Promise<void> {
    const value = new TextEncoder().encode(JSON.stringify(identity));
    if (!(await this.#metadata.compareAndSet(identityKey, this.#version, value))) {
      throw new QuipuError("DATA_DIRECTORY_IN_USE", "another process changed the node's identity at the same time");
    }
    this.#version += 1;
    this.#identity = identity;
  }

  /**
   * Higher than any that was returned before, and than `above`. Replicas of several shards that start together get the same one: each shard
   * has its own log, and only one replica here at a time.
   */
  async raiseIncarnation(above: number = 0): Promise<number> {
    for (;;) {
      this.#raising ??= this.#raise(above).finally(() => (this.#raising = undefined));
      const raised = await this.#raising;
      if (raised > above) return raised;
    }
  }

  async #raise(above: number): Promise<number> {
    const identity = this.present;
    const incarnation = Math.max(identity.incarnation, above) + 1;
    if (incarnation > incarnationMax) {
      throw new QuipuError("DATA_DIRECTORY_UNUSABLE", `${incarnationMax} replicas were started; no number is left`);
    }
    await this.store({ ...identity, incarnation });
    return incarnation;
  }
}

/** Not 0, which only an initial member's first disk has, and not the one before. */
export function newGeneration(random: Random, last: number | undefined): number {
  for (;;) {
    const generation = 1 + random.below(generationMax);
    if (generation !== last) return generation;
  }
}

function decode(value: Uint8Array): ClusterIdentity {
  let stored: unknown;
  try {
    stored = JSON.parse(new TextDecoder("utf8", { fatal: true }).decode(value));
  } catch (cause) {
    throw new QuipuError("STORE_CORRUPT", "the identity of the node does not decode", { cause });
  }
  if (!isIdentity(stored)) throw new QuipuError("STORE_CORRUPT", "the identity of the node is not one");
  return stored;
}

function isIdentity(value: unknown): value is ClusterIdentity {
  if (typeof value !== "object" || value === null) return false;
  const { cluster, node, generation, incarnation, state, attempt, initialMembers, startsAfter } =
    value as Partial<ClusterIdentity>;
  const numbers = [cluster, node, generation, incarnation, attempt, startsAfter];
  const isNumbers = numbers.every((number) => Number.isSafeInteger(number));
  return isNumbers && (state === "new" || state === "member") && Array.isArray(initialMembers);
}
