/**
 * The runtime of a standby. It connects a {@link Standby} to the data directory and to the primary cluster's HTTP ports.
 * After the promotion it delegates everything to an ordinary cluster runtime, and the ports stay open.
 */
import { existsSync, readdirSync, rmSync } from "node:fs";
import { rename, rm } from "node:fs/promises";
import {
  type NoticeOptions,
  notifyReplaced,
  Standby,
  type StandbyDirectory,
  standbyDirectory,
  StandbyFiles,
} from "@quipu/backup";
import {
  type ClusterAnswer,
  type ClusterRequest,
  type NodeEndpoints,
  shardStatus,
  type Readiness,
} from "@quipu/cluster";
import { invalidConfiguration, type Lineage, Listeners, type PeerStatus, QuipuError } from "@quipu/core";
import { DirectoryStore } from "@quipu/platform/blobs/directory-store";
import { type DataDirectory, takeDataDirectory, volumeEntries } from "@quipu/platform/data-directory/data-directory";
import { undefinedIfMissing } from "@quipu/platform/ports/known-files";
import { ThreadedStore } from "@quipu/platform/ports/threaded-store";
import { Closers } from "@quipu/platform/process/closers";
import type { RequestHandler } from "@quipu/shard";
import { storeDirectory } from "@quipu/store";
import { locationOf } from "../backup/location.ts";
import { nodeLogin } from "../admin/endpoint.ts";
import { Exposure } from "../config/exposure.ts";
import { RemoteSource } from "../backup/remote-source.ts";
import { restoreInto } from "../backup/restore-into.ts";
import { openClusterRuntime } from "../cluster/cluster-runtime.ts";
import type { RedisClusterView } from "../resp/base/cluster-view.ts";
import type { NodeAddress } from "../resp/base/connection-interface.ts";
import type { NodeRuntime, RuntimeStatus } from "../runtime/node-runtime.ts";
import { memoryBytesOf, type RuntimeOptions, RuntimeStart } from "../runtime/runtime-start.ts";
import { datastoreTargetOf } from "./datastore-target.ts";
import path from "node:path";
import { hasRunEvenly } from "../runtime/boot-time.ts";

const noLog = { chain: () => ({ version: 1, segments: [] }), tailNow: () => undefined } as const;

/**
 * Opens a standby, or an ordinary node if the standby was already promoted. `endpoints` are HTTP addresses of the
 * primary cluster.
 */
export async function openStandbyRuntime(options: RuntimeOptions, endpoints: readonly string[]): Promise<NodeRuntime> {
  const { configuration, ports, log, monitor, closers } = options;
  let taken: DataDirectory | undefined;
  const release = async (): Promise<void> => {
    await taken?.release();
    taken = undefined;
  };
  const real = standbyDirectoryAt(configuration.dataDirectory, release);
  const target = datastoreTargetOf(options, endpoints, path.join(real.path, standbyDirectory), release);
  const directory = { ...real, ...target, location: { ...real.location, clock: ports.clock } };
  const files = new StandbyFiles(directory);
  taken = await takeDataDirectory(directory.path, {
    restoresAgain: files.isBecomingPrimary,
    memoryBytes: memoryBytesOf(configuration),
  });
  closers.add("the data directory", release);
  // Both clusters have the same users, so this server's token is valid there.
  const login = nodeLogin(configuration.adminSecrets, configuration.tls?.files);
  const parts = { directory, link: new RemoteSource(endpoints, login), log, monitor };
  const { owner } = files;
  // A node that is started again with the same flags may have another directory.
  const isPromoted = owner === "promoted" || (!files.isBecomingPrimary && (await target?.hasPromoted()) === true);
  if (!isPromoted && owner !== "own") {
    const exposure = new Exposure(configuration, log);
    if (owner === "none") exposure.admit(undefined);
    return new StandbyRuntime({ ...options, exposure }, parts);
  }
  await release();
  if (!isPromoted) {
    const text = `${directory.path} already contains counters; to follow ${endpoints[0]}, start with an empty --data directory`;
    throw invalidConfiguration(text);
  }
  log.warn({}, "this standby was promoted, so --standby-of is ignored; you can remove it");
  const runtime = await openClusterRuntime(options);
  const notifying = owner === "promoted" ? await notifyReplaced(parts) : undefined;
  closers.add("the notice to the other cluster", () => void notifying?.close());
  return runtime;
}

/**
 * Throws INVALID_CONFIGURATION if the directory belongs to a standby. A server without --standby-of would start on it
 * with no counters.
 */
export function requireNoStandby(dataDirectory: string): void {
  const directory = standbyDirectoryAt(dataDirectory);
  const files = new StandbyFiles(directory);
  if (files.owner !== "standby") return;
  const next = files.isBecomingPrimary
    ? "It was being promoted, and the promotion will resume"
    : "You can then promote it with quipu cluster promote-standby";
  const text = `${directory.path} contains a copy of another cluster: start the server with --standby-of as before, even if that cluster is gone. ${next}`;
  throw invalidConfiguration(text);
}

/** Returns the data directory of a standby. `release` gives up this process's lock, because a restore takes its own. */
export function standbyDirectoryAt(dataDirectory: string, release?: () => Promise<void>): StandbyDirectory {
  const data = path.resolve(dataDirectory);
  const copy = path.join(data, standbyDirectory);
  let scratch: ThreadedStore | undefined;
  return {
    scratchStore: () => {
      if (scratch === undefined) rmSync(path.join(copy, storeDirectory), { recursive: true, force: true });
      return (scratch ??= new ThreadedStore(copy));
    },
    path: data,
    blobs: new DirectoryStore(data),
    location: locationOf(copy),
    exists: (name) => existsSync(path.join(data, name)),
    restore: async (backup, skip, isComplete) => {
      await release?.();
      for (const name of readdirSync(data)) {
        if (name !== standbyDirectory && !volumeEntries.has(name))
          rmSync(path.join(data, name), { recursive: true, force: true });
      }
      return await restoreInto({ data, skip, isComplete }, backup);
    },
    removeCopy: async () => {
      await rename(copy, `${copy}.old`)
        .catch(undefinedIfMissing)
        .catch((cause: unknown) => {
          throw new QuipuError("DATA_DIRECTORY_UNUSABLE", `cannot rename ${copy}: ${String(cause)}`, { cause });
        });
      await rm(`${copy}.old`, { recursive: true, force: true });
    },
  };
}

class StandbyRuntime implements NodeRuntime {
  readonly dataDirectory: string;
  /** The HTTP address of the primary cluster. */
  readonly #endpoint: string;
  readonly #standby: Standby;
  readonly #start: RuntimeStart;
  /** The runtime to which this one delegates after the promotion. */
  #promoted: NodeRuntime | undefined;
  /** True once clients reach the promoted runtime. */
  #isPrimary = false;
  readonly #promotionListeners = new Listeners();
  #announced: { readonly endpoints: NodeEndpoints; readonly readiness: Readiness } | undefined;

  constructor(options: RuntimeOptions, parts: NoticeOptions) {
    this.dataDirectory = parts.directory.path;
    this.#endpoint = parts.link.endpoints[0] ?? "";
    const start = new RuntimeStart(`the state of ${this.#endpoint}`);
    this.#start = start;
    // The promoted runtime is closed after the clients' ports, as if it had been there from the start.
    const closers = new Closers();
    this.#standby = new Standby({
      ...parts,
      serve: (handler) => this.#serve(handler, options),
      onWaiting: (what) => (start.waitingFor = what),
      stepsMax: () => options.gate?.resources.stepsMax,
      notReady: () => start.refusal(),
      openNode: () => this.#openPromoted({ ...options, closers }),
      onFatal: (error) => (start.hasServed ? options.onFatal(error) : start.fail(error)),
    });
    options.closers.add("the standby", async () => {
      await this.#standby.close();
      await closers.closeAll();
    });
    this.#standby.open();
  }

  /** Only the loaded copy tells the feature level of the primary cluster. */
  #serve(handler: RequestHandler, { exposure }: RuntimeOptions): void {
    try {
      exposure?.admit(this.#standby.follower?.shards[0]?.machine.featureLevel);
    } catch (error) {
      return this.#start.fail(error);
    }
    this.#start.serve(handler);
  }

  async #openPromoted(options: RuntimeOptions): Promise<RequestHandler> {
    // The copy is as old as the loss of the primary cluster, but this process has watched the clock all along.
    const { configuration, ports } = options;
    const trustClock = configuration.trustClock || hasRunEvenly(ports.clock);
    const runtime = await openClusterRuntime({ ...options, configuration: { ...configuration, trustClock } });
    this.#promoted = runtime;
    if (this.#announced !== undefined) runtime.announce(this.#announced.endpoints, this.#announced.readiness);
    await runtime.serving;
    this.#isPrimary = true;
    this.#promotionListeners.notify();
    return runtime.handler;
  }

  onPromotion(listener: () => void): void {
    this.#promotionListeners.add(listener);
  }

  async operate(request: ClusterRequest): Promise<ClusterAnswer> {
    if (this.#promoted !== undefined) return await this.#promoted.operate(request);
    if (request.type !== "promoteStandby") throw this.#standby.readOnly();
    return { text: await this.#standby.promote(request) };
  }

  get handler(): RequestHandler {
    return this.#start.handler;
  }

  get serving(): Promise<void> {
    return this.#start.serving;
  }

  get lineage(): Lineage | undefined {
    return (this.#isPrimary ? this.#promoted : this.#standby.follower)?.lineage;
  }

  get replaced(): QuipuError | undefined {
    return (this.#isPrimary ? this.#promoted : this.#standby.follower)?.replaced;
  }

  get isServing(): boolean {
    return this.#promoted?.isServing ?? (this.#start.hasServed && this.#standby.sickness === undefined);
  }

  status(isHashed: boolean = false): RuntimeStatus {
    if (this.#promoted?.isServing === true) return this.#promoted.status(isHashed);
    const { follower, problem, isBecomingPrimary, sickness } = this.#standby;
    const shards = follower?.shards ?? [];
    return {
      node: 1,
      incarnation: 1,
      overloaded: false,
      engine: "standby",
      chain: [],
      shards: shards.map(({ shard, machine }) =>
        shardStatus({ shard, machine, log: noLog, replica: undefined, checkpointer: undefined }, isHashed),
      ),
      cluster: null,
      waitingFor:
        (this.#start.hasServed ? sickness && `its disk, which ${sickness.text}` : this.#start.waitingFor) ?? null,
      follows: {
        endpoint: this.#endpoint,
        lagMs: follower === undefined ? null : Math.round(follower.lagMs),
        problem: problem ?? null,
        isPromoting: isBecomingPrimary,
        featureLevel: shards[0]?.machine.featureLevel ?? null,
      },
    };
  }

  announce(endpoints: NodeEndpoints, readiness: Readiness): void {
    this.#announced = { endpoints, readiness };
    this.#promoted?.announce(endpoints, readiness);
  }

  get peers(): readonly PeerStatus[] {
    return this.#promoted?.peers ?? [];
  }

  nodeAddresses(): readonly NodeAddress[] | undefined {
    return this.#promoted?.nodeAddresses?.();
  }

  redisCluster(): RedisClusterView | undefined {
    return this.#promoted?.redisCluster?.();
  }

  redisClusterHandler(): RequestHandler {
    return this.#start.derived((handler) => this.#promoted?.redisClusterHandler?.() ?? handler);
  }

  get transactions(): NodeRuntime["transactions"] {
    return this.#promoted?.transactions;
  }

  get backup(): NodeRuntime["backup"] {
    return this.#promoted?.backup;
  }

  get positions(): NodeRuntime["positions"] {
    return this.#promoted?.positions;
  }

  get inDatastore(): NodeRuntime["inDatastore"] {
    return this.#promoted?.inDatastore;
  }

  /** A standby leads nothing before its promotion, so that only the primary cluster sends warnings. */
  leads(shard: number): boolean {
    return this.#promoted?.leads(shard) === true;
  }

  get watched(): NodeRuntime["watched"] {
    const { follower, followed } = this.#standby;
    if (follower === undefined) return this.#promoted?.watched;
    return { map: follower.map, cluster: followed, isStandby: true, machineOf: (shard) => follower.machineOf(shard) };
  }
}
