/** Keeps a client with one cluster (docs/design/backup.md#clients-and-successors). */
import { QuipuError } from "./errors.ts";
import { Listeners } from "./listeners.ts";

/** The id of a cluster, and the ids of its predecessors. A standby has the lineage of the cluster that it follows. */
export interface Lineage {
  readonly id: string;
  /** The predecessors of which it has every change, because only planned switchovers lie between them. */
  readonly complete: readonly string[];
  /** The predecessors of which it may lack changes, because of a restore or a failover. */
  readonly partial: readonly string[];
  /** True if a standby was promoted in place of this cluster. */
  readonly isReplaced: boolean;
}

/** The HTTP request header with {@link ClusterPin.header}. A node of another cluster refuses the request. */
export const clusterHeader = "quipu-cluster";
/** The header in which `/readyz` and `/v1/resp` send {@link formatLineage}. */
export const lineageHeader = "quipu-lineage";

/** Returns the reply to `Q.LINEAGE`. A server inside an application has no lineage. */
export function formatLineage(lineage: Lineage | undefined): string {
  const { id = "", complete = [], partial = [], isReplaced = false } = lineage ?? {};
  return `id=${id} complete=${complete.join()} partial=${partial.join()} replaced=${Number(isReplaced)}`;
}

/** Reverses {@link formatLineage}. Returns undefined if the text names no cluster. */
export function parseLineage(text: string): Lineage | undefined {
  const [, id, complete, partial, replaced] = /^id=(\S+) complete=(\S*) partial=(\S*) replaced=([01])/.exec(text) ?? [];
  const ids = (list = ""): readonly string[] => (list === "" ? [] : list.split(","));
  if (id === undefined) return undefined;
  return { id, complete: ids(complete), partial: ids(partial), isReplaced: replaced === "1" };
}

/** Ends the reply to `Q.LINEAGE` if the client should keep track of `Q.POSITIONS`. */
export const positionsOffer = " positions=1";
/** The first word of the error with which `Q.POSITIONS` says that the datastore lacks what the client has seen. */
export const rewoundWord = "REWOUND";

/** Returns the argument or the reply of `Q.POSITIONS`. */
export function formatPositions(byShard: ReadonlyMap<number, number>): string {
  return [...byShard].map(([shard, position]) => `${shard}:${position}`).join();
}

/** The cluster that a client uses: the first one that it meets, and later only successors of that one. */
export class ClusterPin {
  #id: string | undefined;
  readonly #acceptsDataLoss: boolean;
  readonly #listeners: Listeners = new Listeners();
  /** The highest position of each shard that the client has seen in this cluster. */
  #positions: ReadonlyMap<number, number> = new Map();
  /** The evidence that the cluster has lost writes. It stays, because the logs soon grow past those positions again. */
  #rewind: string | undefined;

  /** With `acceptsDataLoss`, the client also follows a successor that may lack changes. */
  constructor(id?: string, acceptsDataLoss: boolean = false) {
    this.#id = id;
    this.#acceptsDataLoss = acceptsDataLoss;
  }

  /**
   * Reads `?cluster=ID&acceptDataLoss=true` from the addresses of one cluster. Throws INVALID_CONFIGURATION for other
   * or contradictory parameters, without quoting them: they may be a part of a token.
   */
  static ofAddresses(addresses: readonly string[]): ClusterPin {
    const given = new Map<string, string>();
    for (const parameter of addresses.flatMap((address) => /\?(.+)/s.exec(address)?.[1]?.split("&") ?? [])) {
      if (!/^(?:cluster=[\w-]+|acceptDataLoss=(?:true|false))$/.test(parameter)) {
        const text = "an address supports only the parameters cluster=ID and acceptDataLoss=true";
        throw new QuipuError("INVALID_CONFIGURATION", text);
      }
      const [name = "", value = ""] = parameter.split("=");
      if ((given.get(name) ?? value) !== value)
        throw new QuipuError("INVALID_CONFIGURATION", `the addresses have different values for ${name}`);
      given.set(name, value);
    }
    return new ClusterPin(given.get("cluster"), given.get("acceptDataLoss") === "true");
  }

  /** Reverses {@link header}. */
  static ofHeader(value: string): ClusterPin {
    const [id, parameter] = value.split(";").map((part) => part.trim());
    return new ClusterPin(id, parameter === "acceptDataLoss");
  }

  /** Undefined until the client has met a cluster. */
  get id(): string | undefined {
    return this.#id;
  }

  /** The value for {@link clusterHeader}. */
  get header(): string | undefined {
    return this.#id !== undefined && this.#acceptsDataLoss ? `${this.#id}; acceptDataLoss` : this.#id;
  }

  /**
   * Checks a node before the client uses it, and moves on to its cluster if that is a successor. Returns the reason why
   * the client must not use the node, or undefined. `node` names it in that text.
   */
  check(node: string, lineage: Lineage | undefined): string | undefined {
    const before = this.#id;
    if (lineage === undefined) return before === undefined ? undefined : `${node} does not identify its cluster`;
    const { id, complete, partial, isReplaced } = lineage;
    const belongs = `${node} belongs to cluster ${id}`;
    if (isReplaced) return `${belongs}, whose standby has taken over: connect to the new cluster`;
    if (before !== undefined && before !== id && !complete.includes(before)) {
      if (!partial.includes(before))
        return `${belongs}, but this client uses cluster ${before}: correct the address, or restart the client`;
      if (!this.#acceptsDataLoss)
        return `${belongs}, which may be missing writes from cluster ${before}: to use it anyway, restart the client with the new cluster's address or with ?acceptDataLoss=true`;
    }
    this.#id = id;
    if (before !== undefined && before !== id) this.#move(undefined);
    return this.rewindText;
  }

  /** Says that the cluster has lost writes. Undefined if the client has no evidence of that. */
  get rewindText(): string | undefined {
    const next = "Tell the operator. To use the cluster anyway, restart the client";
    return this.#rewind && `the datastore of cluster ${this.#id} went back in time: ${this.#rewind}. ${next}`;
  }

  /** The argument for `Q.POSITIONS`. It is empty if the client has seen none. */
  get positions(): string {
    return formatPositions(this.#positions);
  }

  /** Takes a reply to `Q.POSITIONS`. A shard that it skips has ended. Later shards may just be unknown to that node. */
  notePositions(reply: string): void {
    const told = [...reply.matchAll(/(\d+):(\d+)/g)].map((match) => [Number(match[1]), Number(match[2])] as const);
    const last = Math.max(-1, ...told.map(([shard]) => shard));
    const positions = new Map([...this.#positions].filter(([shard]) => shard > last));
    for (const [shard, position] of told) positions.set(shard, Math.max(position, this.#positions.get(shard) ?? 0));
    this.#positions = positions;
  }

  /** Stops using the cluster, unless the client accepts the loss of data. Either way, its connections end. */
  noteRewind(evidence: string): void {
    this.#move(this.#acceptsDataLoss ? undefined : evidence);
  }

  #move(rewind: string | undefined): void {
    this.#positions = new Map();
    this.#rewind = rewind;
    this.#listeners.notify();
  }

  /** Calls `listener` whenever the client moves on to a successor, or notices a rewind. Returns a function that cancels this. */
  onMove(listener: () => void): () => void {
    return this.#listeners.add(listener);
  }
}
