/**
 * The runtime of a standby, which follows a primary cluster until it is promoted (docs/design/backup.md#standby). On
 * promotion it restores the stored copy, opens an ordinary cluster runtime on it, and delegates everything to that.
 * Clients stay connected.
 */
import { StandbyFollower, mayAnswerLater, type StoredBackup } from "@quipu/backup";
import type { ClusterAnswer, ClusterRequest } from "@quipu/cluster";
import { type PeerStatus, QuipuError } from "@quipu/core";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import { Closers } from "@quipu/platform/process/closers";
import { type RequestHandler, Controller } from "@quipu/shard";
import type { ClientEnvironment } from "../api/endpoint.ts";
import { RemoteSource } from "../backup/remote-source.ts";
import { restoreInto } from "../backup/restore-into.ts";
import { serviceIdPrefix } from "../cluster/backup-source.ts";
import { openClusterRuntime } from "../cluster/cluster-runtime.ts";
import type { Configuration } from "../config/settings.ts";
import { type RuntimeOptions, RuntimeStart } from "../runtime/runtime-start.ts";
import type { RuntimeStatus, NodeRuntime } from "../runtime/node-runtime.ts";
import { takeDataDirectory, type TakenDirectory } from "../data-directory/data-directory.ts";
import type { RedisClusterView } from "../resp/base/cluster-view.ts";
import type { NodeAddress } from "../resp/base/connection-interface.ts";
import type { NodeEndpoints } from "../status/node-status.ts";
import { shardStatus } from "../status/shard-status.ts";
import { PrimaryCluster, reasonOf } from "./primary-cluster.ts";
import { keepTelling } from "./notice.ts";
import { StandbyFiles } from "./standby-files.ts";

/** The delay after a failed attempt to copy the state. */
const retryMs = 1_000;
/** The state is copied again when the log since the last copy is larger than both the state and this limit. */
const logBytesMin = 64 * 1024 * 1024;
const checkIntervalMs = 10_000;
/**
 * The amount by which ONLYUP counters jump ahead on promotion, since the last numbers that the primary cluster issued
 * may be missing here.
 */
const skip = 1_000;

const noLog = { chain: () => ({ version: 1, segments: [] }), tailNow: () => undefined } as const;

/**
 * Opens a standby, or an ordinary node if the standby was already promoted. `endpoints` are HTTP addresses of the
 * primary cluster.
 */
export async function openStandbyRuntime(options: RuntimeOptions, endpoints: readonly string[]): Promise<NodeRuntime> {
  const { configuration, log } = options;
  const files = new StandbyFiles(configuration.dataDirectory);
  const taken = await takeDataDirectory(configuration.dataDirectory, files.isTakingOver);
  const { owner } = files;
  if (owner === "standby" || owner === "none") {
    const runtime = new StandbyRuntime(options, endpoints, taken, files);
    runtime.open();
    return runtime;
  }
  await taken.release();
  if (owner === "own") {
    const text = `${taken.path} has counters of its own: to follow ${endpoints[0]}, start with an empty --data directory`;
    throw new QuipuError("INVALID_CONFIGURATION", text);
  }
  log.warn(
    {},
    "this cluster has taken over from the one that it followed, so --standby-of has no effect: leave it out",
  );
  const runtime = await openClusterRuntime(options);
  await tellReplaced(options, endpoints, files);
  return runtime;
}

/**
 * Throws INVALID_CONFIGURATION if the directory belongs to a standby. A server without --standby-of would start on it
 * with no counters.
 */
export function requireNoStandby(dataDirectory: string): void {
  const files = new StandbyFiles(dataDirectory);
  if (files.owner !== "standby") return;
  const next = files.isTakingOver
    ? "It was taking over from that cluster, and goes on with that"
    : "To promote it, run quipu cluster promote-standby then";
  const text = `${files.data} has the copy of another cluster: start the server with --standby-of as before, also if that cluster is gone. ${next}`;
  throw new QuipuError("INVALID_CONFIGURATION", text);
}

/** Keeps notifying the former primary cluster of the promotion until it has confirmed the notice. */
async function tellReplaced(
  { configuration, ports, log, closers }: RuntimeOptions,
  endpoints: readonly string[],
  files: StandbyFiles,
): Promise<void> {
  const { untold: cluster, id: by } = await files.tookOver();
  // External-log nodes form no cluster that could be notified.
  if (cluster === null || cluster.startsWith(serviceIdPrefix)) return;
  const onTold = (): void => {
    files.told().catch((error: unknown) => log.warn({ error: String(error) }, "this could not be stored"));
  };
  const end = keepTelling({
    ...{ cluster, by, endpoints, clock: ports.clock, log, onTold },
    environment: environmentOf(configuration),
  });
  closers.add("the notice to the other cluster", end);
}

/** Returns the token for requests to the primary cluster. Both clusters have the same users. */
function environmentOf({ adminSecrets }: Configuration): ClientEnvironment {
  return { QUIPU_TOKEN: process.env["QUIPU_TOKEN"] ?? adminSecrets[0] };
}

class StandbyRuntime implements NodeRuntime {
  readonly dataDirectory: string;
  readonly #options: RuntimeOptions;
  readonly #endpoints: readonly string[];
  readonly #files: StandbyFiles;
  readonly #source: RemoteSource;
  readonly #primary: PrimaryCluster;
  readonly #start: RuntimeStart;
  /** The lock of the data directory. Undefined while another part of the process holds it. */
  #taken: TakenDirectory | undefined;
  #follower: StandbyFollower | undefined;
  /** The id of the primary cluster. */
  #followed: string | undefined;
  /** The runtime to which this one delegates after the promotion. */
  #promoted: NodeRuntime | undefined;
  /**
   * The resources of the successor. They are closed after the clients' ports, as if it had been there from the start.
   */
  readonly #closers = new Closers();
  #announced: { readonly endpoints: NodeEndpoints; readonly isReady: boolean } | undefined;
  /** The reason why the primary cluster cannot be followed at present, if any. */
  #problem: string | undefined;
  /** The size of the stored state. */
  #stateBytes = 0;
  /** The follower's `storedBytes` at the last copy. The stored state includes the records up to that point. */
  #copiedAtBytes = 0;
  #renewing: Controller | undefined;
  /**
   * Set while the state is being copied again, because the primary cluster has trimmed records that this standby needs.
   */
  #copyingAgain: Promise<void> | undefined;
  #isClosed = false;
  /** True while a promotion request is being handled. */
  #isPromoting = false;
  #isTakingOver = false;

  constructor(options: RuntimeOptions, endpoints: readonly string[], taken: TakenDirectory, files: StandbyFiles) {
    this.#options = options;
    this.#endpoints = endpoints;
    this.#taken = taken;
    this.#files = files;
    this.dataDirectory = taken.path;
    const environment = environmentOf(options.configuration);
    this.#source = new RemoteSource(endpoints, environment);
    this.#primary = new PrimaryCluster({
      name: endpoints[0] ?? "",
      source: this.#source,
      environment,
      clock: options.ports.clock,
    });
    this.#start = new RuntimeStart(`the state of ${endpoints[0]}`);
    options.closers.add("the data directory", () => this.#taken?.release());
    options.closers.add("the standby", () => this.#close());
  }

  /** Starts following, or resumes an interrupted promotion, in the background. */
  open(): void {
    const run = this.#files.isTakingOver ? this.#takeOver() : this.#follow();
    run.catch((error: unknown) => this.#fail(error));
  }

  async #close(): Promise<void> {
    this.#isClosed = true;
    await this.#renewing?.close();
    await this.#follower?.close(stopping());
    await this.#closers.closeAll();
  }

  #fail(cause: unknown): void {
    if (this.#isClosed) return;
    const next = `${this.#files.afterDamage}. Otherwise, start this server with an empty --data directory`;
    const isDamage = cause instanceof QuipuError && cause.code === "BACKUP_CORRUPT";
    const error = isDamage ? new QuipuError("BACKUP_CORRUPT", `${cause.message}. ${next}`, { cause }) : cause;
    if (this.#start.hasServed) this.#options.onFatal(error);
    else this.#start.fail(error);
  }

  // Following the primary cluster

  async #follow(): Promise<void> {
    const stored = (await this.#files.stored()) ?? (await this.#copy(this.#source));
    if (stored === undefined) return;
    const { log, ports, monitor } = this.#options;
    const { cluster } = stored.description;
    const random = new CryptoRandom();
    const follower: StandbyFollower = await StandbyFollower.load(stored, {
      ...{ source: this.#source.ofCluster(cluster), sink: this.#files.sink(cluster), clock: ports.clock, random },
      monitor,
      readOnly: () => this.#readOnly(),
      onHandler: (handler) => this.#start.serve(handler),
      onAway: (error) => this.#tellAway(error),
      onStopped: (error) => {
        this.#copyingAgain = this.#copyAgain(follower, cluster, error)
          .catch((failure: unknown) => this.#fail(failure))
          .finally(() => (this.#copyingAgain = undefined));
      },
    });
    if (this.#isClosed || this.#isTakingOver) return;
    const before = this.#follower;
    this.#follower = follower;
    this.#followed = cluster ?? undefined;
    this.#start.serve(follower.clientsHandler);
    follower.start();
    await before?.close(this.#start.refusal());
    this.#copiedAtBytes = 0;
    const run = (): Promise<void> =>
      this.#renew(follower, cluster).catch((error: unknown) => this.#renewing?.failed(error));
    this.#renewing = new Controller(
      { clock: ports.clock, random, monitor },
      { name: "standby copy", intervalMs: checkIntervalMs, reconcile: run },
    );
    log.info({ cluster, endpoints: this.#endpoints }, "this server follows another cluster");
  }

  /**
   * Copies the state again if a restart would have to replay a log that is larger than the state. If that fails, the
   * old copy and its log stay valid.
   */
  async #renew(follower: StandbyFollower, cluster: string): Promise<void> {
    if (follower.storedBytes - this.#copiedAtBytes < Math.max(logBytesMin, this.#stateBytes)) return;
    this.#stateBytes = await this.#files.copy(this.#source.ofCluster(cluster));
    this.#copiedAtBytes = follower.storedBytes;
  }

  /**
   * Copies the state, retrying while the primary cluster is unavailable. Resolves to undefined if the server is
   * stopping, or is being promoted with the data that it has.
   */
  async #copy(source: RemoteSource): Promise<StoredBackup | undefined> {
    while (!this.#isClosed && !this.#isTakingOver) {
      try {
        this.#stateBytes = await this.#files.copy(source);
        this.#tellAway(undefined);
        return await this.#files.stored();
      } catch (error) {
        if (!mayAnswerLater(error)) throw error;
        this.#tellAway(error);
        this.#start.waitingFor = `the state of ${this.#endpoints[0]}: ${error.message}`;
        await new Promise<void>((resolve) => void this.#options.ports.clock.setTimer(retryMs, resolve));
      }
    }
    return undefined;
  }

  /**
   * Copies the state again after the primary cluster has trimmed records that this standby needs. Clients keep reading
   * the old state meanwhile.
   */
  async #copyAgain(follower: StandbyFollower, cluster: string, error: unknown): Promise<void> {
    if (!(error instanceof QuipuError) || error.code !== "NOT_FOUND") throw error;
    this.#options.log.warn(
      { error: error.message },
      "this server was away for too long: it copies the whole state again",
    );
    await this.#renewing?.close();
    await follower.stop();
    if ((await this.#copy(this.#source.ofCluster(cluster))) !== undefined) await this.#follow();
  }

  #tellAway(error: QuipuError | undefined): void {
    const { log } = this.#options;
    if (error !== undefined && this.#problem === undefined) {
      log.warn({ error: error.message }, "the other cluster cannot be followed at present; this is tried again");
    } else if (error === undefined && this.#problem !== undefined) log.info({}, "the other cluster is followed again");
    this.#problem = error && reasonOf(error);
  }

  #readOnly(): QuipuError {
    const text = `this cluster follows ${this.#endpoints[0]}: send changes there, or promote this one (quipu cluster promote-standby)`;
    return new QuipuError("READ_ONLY", text);
  }

  // Promotion

  async operate(request: ClusterRequest): Promise<ClusterAnswer> {
    if (this.#promoted !== undefined) return await this.#promoted.operate(request);
    if (request.type !== "promoteStandby") throw this.#readOnly();
    const follower = this.#follower;
    if (this.#isPromoting || this.#isTakingOver) {
      throw new QuipuError(
        "CONFLICT",
        "this cluster is taking over already: quipu status says when it accepts changes",
      );
    }
    if (follower === undefined) throw this.#start.refusal();
    this.#isPromoting = true;
    try {
      return await this.#promote(follower, request.force);
    } finally {
      this.#isPromoting = false;
    }
  }

  async #promote(follower: StandbyFollower, force: boolean): Promise<ClusterAnswer> {
    const upToDateMs = Date.now() - follower.lagMs;
    await this.#verifyFiles();
    const isAnswering = await this.#primary.serves(follower);
    await this.#requireFollowing(follower);
    if (isAnswering) await this.#moveHere(follower, force);
    await this.#stopFollowing(follower);
    this.#takeOver().catch((error: unknown) => this.#fail(error));
    const untilMs = follower.hasOnlyComplete ? upToDateMs : follower.completeMs;
    const what = isAnswering
      ? "every change until now"
      : `every change until ${timeText(untilMs)}; later ones may be missing`;
    return { text: `This cluster takes over. It has ${what}. quipu status says when it accepts changes.` };
  }

  /**
   * Verifies the stored files, since a promotion reads them and not the memory. If it failed later, neither cluster
   * would accept changes.
   */
  async #verifyFiles(): Promise<void> {
    try {
      await this.#files.verify();
    } catch (error) {
      if (!(error instanceof QuipuError) || error.code !== "BACKUP_CORRUPT") throw error;
      // Force a new copy. The cause may also be that a renewal removed a file while it was being read.
      this.#copiedAtBytes = -Infinity;
      const next =
        "If the other cluster answers, this server copies its state again: run the command again in a minute";
      throw new QuipuError("BACKUP_CORRUPT", `${error.message}. ${next}. ${this.#files.afterDamage}`, { cause: error });
    }
  }

  /**
   * Refuses the promotion during a new copy of the state: the follower then gets no changes, although the primary
   * cluster may be healthy.
   */
  async #requireFollowing(follower: StandbyFollower): Promise<void> {
    const hasAllItCanGet = this.#copyingAgain === undefined || !(await this.#primary.answers());
    if (hasAllItCanGet && follower === this.#follower) return;
    const next = "Run the command again when quipu status shows a small lag, or stop the nodes of that cluster";
    const text = `this server is far behind, and copies the state of ${this.#endpoints[0]} again. ${next}`;
    throw new QuipuError("CONFLICT", text);
  }

  /**
   * Switches over from a primary cluster that still serves. Resolves when it no longer accepts changes, and this
   * standby has all of them.
   */
  async #moveHere(follower: StandbyFollower, force: boolean): Promise<void> {
    // External-log nodes do not know each other, so nobody can make sure that all of them have stopped.
    const cluster = this.#followed?.startsWith(serviceIdPrefix) === true ? undefined : this.#followed;
    if (force && cluster !== undefined) return await this.#primary.retire(follower, cluster, await this.#files.id());
    const next =
      cluster === undefined
        ? "External-log nodes cannot be told to refuse changes: stop their clients, wait some seconds, stop the servers, and run the command again"
        : "With --force, that cluster accepts no changes from then on, and this one has all of them";
    throw new QuipuError("CONFLICT", `${this.#endpoints[0]} still serves. ${next}`);
  }

  /**
   * Commits to the promotion, which from then on continues even after a crash. If this rejects, the server follows the
   * primary cluster again, or stops.
   */
  async #stopFollowing(follower: StandbyFollower): Promise<void> {
    this.#isTakingOver = true;
    try {
      await this.#copyingAgain;
      await this.#renewing?.close();
      await follower.stop();
      const storedMs = (await this.#files.stored())?.description.cutMs ?? 0;
      if (storedMs < follower.completeMs) {
        const has = `${this.dataDirectory} has only what came until ${timeText(storedMs)}, and not until ${timeText(follower.completeMs)}`;
        const text = `${has}: a file is damaged. The server gets the rest again if the other cluster answers. Run the command again`;
        throw new QuipuError("DATA_DIRECTORY_UNUSABLE", text);
      }
      await this.#files.beginTakeOver();
    } catch (error) {
      this.#isTakingOver = false;
      await this.#follow().catch((failure: unknown) => this.#fail(failure));
      throw error;
    }
  }

  async #takeOver(): Promise<void> {
    const { log } = this.#options;
    log.warn({}, "this cluster takes over from the one that it followed");
    // The follower keeps answering reads until the new state serves.
    const backup = await this.#files.stored();
    if (backup === undefined) throw new QuipuError("DATA_DIRECTORY_UNUSABLE", `${this.dataDirectory} has no state`);
    await this.#taken?.release();
    this.#taken = undefined;
    this.#files.clearData();
    const { keys, skipped } = await restoreInto({ data: this.dataDirectory, skip }, backup);
    await this.#files.endTakeOver(backup.description.cluster);
    if (this.#isClosed) return;
    const options = { ...this.#options, closers: this.#closers };
    const runtime = await openClusterRuntime(options);
    this.#promoted = runtime;
    if (this.#announced !== undefined) runtime.announce(this.#announced.endpoints, this.#announced.isReady);
    await runtime.serving;
    this.#start.serve(runtime.handler);
    await this.#follower?.close(stopping());
    this.#follower = undefined;
    log.info({ keys, skipped: skipped.length }, "this cluster has taken over, and accepts changes");
    await tellReplaced(options, this.#endpoints, this.#files);
  }

  // Implementation of NodeRuntime

  get handler(): RequestHandler {
    return this.#start.handler;
  }

  get serving(): Promise<void> {
    return this.#start.serving;
  }

  get isServing(): boolean {
    return this.#promoted?.isServing ?? this.#start.hasServed;
  }

  status(isHashed: boolean = false): RuntimeStatus {
    if (this.#promoted?.isServing === true) return this.#promoted.status(isHashed);
    const shards = this.#follower?.shards ?? [];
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
      waitingFor: this.#start.hasServed ? null : (this.#start.waitingFor ?? null),
      follows: {
        endpoint: this.#endpoints[0] ?? "",
        lagMs: this.#follower === undefined ? null : Math.round(this.#follower.lagMs),
        problem: this.#problem ?? null,
        isTakingOver: this.#isTakingOver,
      },
    };
  }

  announce(endpoints: NodeEndpoints, isReady: boolean): void {
    this.#announced = { endpoints, isReady };
    this.#promoted?.announce(endpoints, isReady);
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

  get transactions(): NodeRuntime["transactions"] {
    return this.#promoted?.transactions;
  }

  get backup(): NodeRuntime["backup"] {
    return this.#promoted?.backup;
  }

  /** A standby leads nothing before its promotion, so that only the primary cluster sends warnings. */
  leads(shard: number): boolean {
    return this.#promoted?.leads(shard) === true;
  }

  get watched(): NodeRuntime["watched"] {
    const follower = this.#follower;
    if (follower === undefined) return this.#promoted?.watched;
    return { map: follower.map, cluster: this.#followed, machineOf: (shard) => follower.handler(shard).machine };
  }
}

function timeText(ms: number): string {
  return new Date(ms).toISOString();
}

function stopping(): QuipuError {
  return new QuipuError("SHUTTING_DOWN", "the server is stopping");
}
