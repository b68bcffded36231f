/**
 * The connection over which a backup or a standby reads the simulated cluster. It takes the place of HTTP: it chooses a
 * node, delays the answers, and gives up on a node that does not answer.
 */
import type { Chunks, FollowedCluster, NoticeOptions, OpenedState, PromotionWatch } from "@quipu/backup";
import { type Clock, DiskError, QuipuError, type Random, sleep, withTimeout } from "@quipu/core";
import type { ProcessIncarnation } from "../scheduler.ts";

type PrimaryLink = NoticeOptions["link"];

interface LinkedNode {
  readonly backup: FollowedCluster | undefined;
  readonly promotion: PromotionWatch | undefined;
  serves(shard: number): boolean;
  hasMerged(shard: number): boolean;
}

/** The part of a host that a link needs. */
export interface LinkedHost {
  readonly node: number;
  readonly incarnation: ProcessIncarnation;
  readonly process: LinkedNode | undefined;
  readonly isReachable: boolean;
  readonly isPaused: boolean;
  readonly isRetired: boolean;
}

export interface ClusterLinkOptions {
  readonly hosts: readonly LinkedHost[];
  readonly random: Random;
  /** The clock of the process that asks. If that process dies, it gets no more answers. */
  readonly clock: Clock;
  readonly isCut?: () => boolean;
}

const answerMsMax = 2_000;
const latencyMsMax = 3;

export class ClusterLink implements PrimaryLink {
  readonly #options: ClusterLinkOptions;
  /** The node from which each shard is read, until a request fails. */
  readonly #chosen = new Map<number, LinkedHost>();

  constructor(options: ClusterLinkOptions) {
    this.#options = options;
  }

  /** The address of a node is its number. */
  get endpoints(): readonly string[] {
    return this.#options.hosts.filter(({ isRetired }) => !isRetired).map(({ node }) => String(node));
  }

  ofCluster(): FollowedCluster {
    return new ClusterLink(this.#options);
  }

  nodes(): Promise<ReadonlyMap<string, string>> {
    return Promise.resolve(new Map(this.endpoints.map((address) => [address, address])));
  }

  ping(address: string): Promise<unknown> {
    return this.#ask(this.#options.hosts[Number(address) - 1], () => Promise.resolve());
  }

  retire(address: string, cluster: string, by: string | undefined): Promise<unknown> {
    return this.#ask(this.#options.hosts[Number(address) - 1], ({ promotion }) => promotion?.retire(cluster, by));
  }

  cluster(): ReturnType<FollowedCluster["cluster"]> {
    return this.#read(0, (source) => source.cluster());
  }

  async openState(shard: number, known: readonly string[]): Promise<OpenedState> {
    // A small state fits into the buffers of a socket, so the node sends all of it at once.
    return await this.#read(shard, async (source) => {
      const state = await source.openState(shard, known);
      return { ...state, chunks: await buffered(state.chunks) };
    });
  }

  async *readLog(shard: number, after: number, pastMs: number): Chunks {
    yield* await this.#read(shard, (source) => buffered(source.readLog(shard, after, pastMs)));
  }

  async *readApplied(shard: number, after: number): Chunks {
    yield* await this.#read(shard, (source) => buffered(source.readApplied(shard, after)));
  }

  async #read<Result>(shard: number, read: (source: FollowedCluster) => Promise<Result>): Promise<Result> {
    const { hosts, random } = this.#options;
    const knows = ({ process }: LinkedHost): boolean =>
      process?.serves(shard) === true || process?.hasMerged(shard) === true;
    const serving = hosts.filter((host) => host.isReachable && !host.isPaused && knows(host));
    const host = this.#chosen.get(shard) ?? serving[random.below(Math.max(1, serving.length))];
    if (host !== undefined) this.#chosen.set(shard, host);
    try {
      return await this.#ask(host, ({ backup }) => backup && read(backup));
    } catch (error) {
      this.#chosen.delete(shard);
      throw error;
    }
  }

  async #ask<Result>(
    host: LinkedHost | undefined,
    request: (node: LinkedNode) => Promise<Result> | undefined,
  ): Promise<Result> {
    const { clock, random, isCut } = this.#options;
    const { process, incarnation } = host ?? {};
    const isThere = host?.isReachable === true && !host.isPaused && isCut?.() !== true;
    const asked = isThere && process !== undefined ? request(process) : undefined;
    const [answer] = (asked && (await withTimeout(clock, answerMsMax, Promise.allSettled([asked])))) ?? [];
    await sleep(clock, random.below(latencyMsMax));
    if (answer !== undefined && incarnation?.alive === true) {
      if (answer.status === "fulfilled") return answer.value;
      // A disk error ends the answer in the middle.
      if (!(answer.reason instanceof DiskError)) throw answer.reason;
    }
    throw new QuipuError("CONNECTION_LOST", "the node does not answer");
  }
}

async function buffered(chunks: Chunks): Promise<AsyncIterableIterator<Uint8Array>> {
  const all: Uint8Array[] = [];
  for await (const chunk of chunks) all.push(chunk);
  return (async function* () {
    yield* all;
  })();
}
