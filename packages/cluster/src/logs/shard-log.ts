/** A shard's log on a node of a cluster, as the controllers use it, and the parts that both kinds of such logs share. */
import type { MemberId } from "@quipu/consensus";
import { lsn, QuipuError } from "@quipu/core";
import {
  bootstrappedChain,
  type Chain,
  decodeChain,
  encodeChain,
  isNamed,
  type LogletEngine,
  type LogletName,
  type MetadataStore,
  type VirtualLog,
} from "@quipu/log";
import { chainKey } from "../metadata/register-names.ts";
import type { TransactionalStore } from "../metadata/transaction.ts";
import type { Topology } from "../topology/topology.ts";
import type { StoredReplica } from "./stored-positions.ts";

/** {@link ShardChain} implements it for an own log, and `DatastoreLog` for a log in a datastore. */
export interface ShardLog {
  /** True if this node runs the shard's maintenance tasks, such as moves and splits. */
  readonly isLeader: boolean;
  /** True if this node has a replica of the shard, or is about to get one. */
  readonly hasReplica: boolean;
  /** The first position of the current segment. */
  readonly base: number;
  /** This node's part in the consensus groups of the log. Undefined in a datastore. */
  readonly groups: ShardGroups | undefined;
  /** True if the member serves clients, and needs no earlier segment from other members. */
  serves(member: MemberId): boolean;
  /** The same, even if its replica has stopped. */
  hasStored(member: MemberId): boolean;
  isAlive(member: MemberId): boolean;
  /** Sets the local replica whose progress is reported to the other replicas. Undefined if there is none any more. */
  follow(replica: StoredReplica | undefined): void;
  /** Reports this replica's progress to the other replicas immediately. */
  report(): void;
  /** Closes the log and opens it again, with or without a replica on this node. */
  reopen(hasReplica: boolean): Promise<VirtualLog>;
  /** Removes all records of a merged shard's segment from the datastore. An own log has no such records. */
  emptySegment?(segment: LogletName): Promise<void>;
}

/** {@link ShardChain} describes the members. */
export interface ShardGroups {
  readonly groupsNamed: readonly number[];
  readonly groupsMade: readonly number[];
  readonly takesPart: boolean;
  readonly blockedBy: number;
  readonly hasRenounced: boolean;
  readonly hasFoundUnused: boolean;
  isRemovingReplica: boolean;
  renounce(newest: number): Promise<void>;
  discardRenounced(): Promise<void>;
  dropAbandoned(): Promise<void>;
}

/** Returns the store of a shard's chain. Its writes are changes of the topology, which refuses one that is out of date. */
export function chainStoreOf(shard: number, metadata: TransactionalStore, topology: Topology): MetadataStore {
  return {
    get: (key) => metadata.get(key),
    known: (key) => metadata.registers.get(key),
    watch: (onChange) => metadata.watch(onChange),
    async compareAndSet(key, version, value) {
      const { revision } = topology.placementOf(shard);
      try {
        await topology.change({ type: "storeChain", shard, chain: decodeChain(key, version + 1, value), revision });
        return true;
      } catch (error) {
        if (error instanceof QuipuError && error.code === "ABORTED") return false;
        throw error;
      }
    },
  };
}

/** Creates the log of a new shard on an engine, beginning at position `base`, unless it exists. Resolves to its chain. */
export async function createShardLog(
  store: MetadataStore,
  shard: number,
  base: number,
  [engine, loglets]: readonly [name: string, engine: LogletEngine],
): Promise<Chain> {
  const key = chainKey(shard);
  const stored = await store.get(key);
  if (stored !== undefined) return decodeChain(key, stored.version, stored.value);
  const loglet = { engine, parameters: await loglets.prepare(String(shard)) };
  const first = bootstrappedChain(lsn(base), loglet);
  if (await store.compareAndSet(key, 0, encodeChain(first))) return first;
  // Either another node was faster, or our own write succeeded although it was reported as failed.
  const present = await store.get(key);
  const found = present && decodeChain(key, present.version, present.value);
  if (found === undefined || !isNamed(found, loglet)) await loglets.discard(loglet.parameters);
  if (found === undefined) throw new QuipuError("OVERLOADED", `the log of shard ${shard} was not created; retry`);
  return found;
}
