/**
 * A standby, which follows a primary cluster until it is promoted (docs/design/backup.md#standby). On promotion it
 * restores the stored copy, has an ordinary node opened on it, and tells the former primary cluster.
 */
import { CallTimes, type ClusterRequest } from "@quipu/cluster";
import { type ErrorCode, hasCode, type Logger, QuipuError, type Sickness, sleep } from "@quipu/core";
import { Controller, type ControllerMonitor, type RequestHandler } from "@quipu/shard";
import { ApplyFailure, clientKeyOf, onlyUpPrefixes, problemOfFloors, problemOfSkip, type Skip } from "@quipu/state";
import type { ArchiveSink } from "../archive/archiver.ts";
import { timeText } from "../common/context.ts";
import type { FollowedCluster, StoredBackup } from "../format/backup.ts";
import { PrimaryCluster, type PrimaryLink, reasonOf } from "./primary-cluster.ts";
import { LogSpool } from "./log-spool.ts";
import { type PromotionRecord, type StandbyDirectory, StandbyFiles } from "./standby-files.ts";
import { StandbyFollower, type StandbyFollowerOptions } from "./standby-follower.ts";

/** The delay after a failed attempt to copy the state. */
const retryMs = 1_000;
/** The state is copied again when the log since the last copy is larger than both the state and this limit. */
const logBytesMin = 64 * 1024 * 1024;
const checkIntervalMs = 10_000;

/** The pause between two notices to the former primary cluster. It is shorter than a node needs to start. */
const noticePauseMs = 500;

/**
 * The errors after which the first copy is tried again. ABORTED means that a shard was split or merged during the copy.
 * Others, such as a wrong address or certificate, end the start.
 */
const temporaryCodes: ReadonlySet<ErrorCode> = new Set([
  "ABORTED",
  "CONNECTION_LOST",
  "LOG_CORRUPT",
  "NOQUORUM",
  "NOT_READY",
  "OVERLOADED",
  "SHUTTING_DOWN",
  "STORE_CORRUPT",
  "NOT_PERMITTED",
  "UNAUTHENTICATED",
]);

type PromotionRequest = Omit<Extract<ClusterRequest, { readonly type: "promoteStandby" }>, "type">;

export interface NoticeOptions {
  readonly directory: StandbyDirectory;
  readonly link: PrimaryLink;
  readonly log: Logger;
  /** Gets the failures of the background work. */
  readonly monitor?: ControllerMonitor | undefined;
}

export interface StandbyOptions extends NoticeOptions, Pick<StandbyFollowerOptions, "stepsMax"> {
  /** Called with the handler that clients must use from now on. */
  readonly serve: (handler: RequestHandler) => void;
  /** Called with a description of what the standby waits for, while it cannot copy the state. */
  readonly onWaiting: (what: string) => void;
  /** Returns the error for requests that come while the standby has no state to answer from. */
  readonly notReady: () => QuipuError;
  /** Opens an ordinary node on the restored data directory. Resolves to its handler when it serves. */
  readonly openNode: () => Promise<RequestHandler>;
  /** Called if the standby cannot go on. The owner must end the process. */
  readonly onFatal: (error: unknown) => void;
}

/**
 * Notifies the former primary cluster of the promotion until it has confirmed the notice. Resolves to the controller
 * that does so, or to undefined if there is nobody to notify.
 */
export async function notifyReplaced({
  directory,
  link,
  log,
  monitor,
}: NoticeOptions): Promise<Controller | undefined> {
  const files = new StandbyFiles(directory);
  const { clock } = directory.location;
  const { untold: cluster, id: by } = await files.promotion().catch((error: unknown): PromotionRecord => {
    if (!(error instanceof SyntaxError)) throw error;
    log.warn(
      {},
      "the took-over file is damaged, so the former primary cluster cannot be notified: make sure that it is stopped",
    );
    return { untold: null };
  });
  if (cluster === null) return undefined;
  const reconcile = async (): Promise<void> => {
    const isConfirmed = await new PrimaryCluster(link, clock).notify(cluster, by);
    if (!isConfirmed || controller.isClosed) return;
    log.info({ cluster }, "the former primary cluster has been notified and no longer accepts writes");
    // Stop first: an operator may lift the fence again, and a repeated notice would undo that.
    void controller.close();
    await files
      .markPrimaryNotified()
      .catch((error: unknown) => log.warn({ error: String(error) }, "the notice will be sent again at the next start"));
  };
  const controller = new Controller(
    { clock, monitor },
    { name: "promotion notice", intervalMs: noticePauseMs, reconcile },
  );
  return controller;
}

export class Standby {
  readonly #options: StandbyOptions;
  readonly #files: StandbyFiles;
  readonly #primary: PrimaryCluster;
  readonly #writes: CallTimes;
  #follower: StandbyFollower | undefined;
  #spool: LogSpool | undefined;
  #followed: string | undefined;
  #problem: string | undefined;
  /** The size of the stored state. */
  #stateBytes = 0;
  /** The follower's `storedBytes` at the last copy. The stored state includes the records up to that point. */
  #copiedAtBytes = 0;
  #renewing: Controller | undefined;
  #notifying: Controller | undefined;
  /** Set while the state is being copied again, because the follower cannot go on. */
  #copyingAgain: Promise<void> | undefined;
  #isClosed = false;
  /** True while a promotion request is being handled. */
  #isPromoting = false;
  #isBecomingPrimary = false;

  constructor(options: StandbyOptions) {
    this.#options = options;
    this.#files = new StandbyFiles(options.directory);
    this.#primary = new PrimaryCluster(options.link, options.directory.location.clock);
    this.#writes = new CallTimes(options.directory.location.clock, "a write");
  }

  /** Set while the disk hangs, so that the standby stores nothing and falls behind. */
  get sickness(): Sickness | undefined {
    const { isHung, lag: text } = this.#writes.reading ?? {};
    return isHung === true && text !== undefined ? { part: "disk", text } : undefined;
  }

  /** The follower that answers reads. Undefined until the state is loaded, and once the promoted node serves. */
  get follower(): StandbyFollower | undefined {
    return this.#follower;
  }

  /** The id of the primary cluster. Undefined until the state is loaded. */
  get followed(): string | undefined {
    return this.#followed;
  }

  /** The reason why the primary cluster cannot be followed at present, if any. */
  get problem(): string | undefined {
    return this.#problem;
  }

  /** True from the moment at which the standby commits to a promotion. */
  get isBecomingPrimary(): boolean {
    return this.#isBecomingPrimary;
  }

  /** Starts following, or resumes an interrupted promotion, in the background. */
  open(): void {
    const run = this.#files.isBecomingPrimary ? this.#becomePrimary() : this.#follow();
    run.catch((error: unknown) => this.#fail(error));
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.#spool?.close();
    // A notice in progress may wait for a node that does not answer.
    void this.#notifying?.close();
    await this.#renewing?.close();
    await this.#follower?.close(stopping());
  }

  #fail(cause: unknown): void {
    if (this.#isClosed) return;
    const next = `${this.#files.afterDamage}. Otherwise, start this server with an empty --data directory`;
    const isDamage = hasCode(cause, "BACKUP_CORRUPT");
    const error = isDamage ? new QuipuError("BACKUP_CORRUPT", `${cause.message}. ${next}`, { cause }) : cause;
    this.#options.onFatal(error);
  }

  // Following the primary cluster

  async #follow(): Promise<void> {
    const { directory, link, log, monitor, serve, notReady } = this.#options;
    const { clock, random } = directory.location;
    const stored = (await this.#files.stored()) ?? (await this.#copy(link));
    if (stored === undefined) return;
    const { cluster } = stored.description;
    const ends = await this.#files.storedEnds(stored);
    const spool = this.#spool ?? this.#newSpool();
    for (const [shard, position] of ends) spool.collect(cluster, shard, position);
    const follower: StandbyFollower = await StandbyFollower.load(stored, {
      source: spool.forFollower(cluster),
      sink: this.#timedSink(cluster),
      clock,
      random,
      monitor,
      store: directory.scratchStore(),
      readOnly: () => this.readOnly(),
      stepsMax: this.#options.stepsMax,
      onHandler: serve,
      onAway: (error) => this.#reportUnreachable(error),
      onStopped: (error) => {
        this.#copyingAgain = this.#copyAgain(follower, cluster, error)
          .catch((failure: unknown) => this.#fail(failure))
          .finally(() => (this.#copyingAgain = undefined));
      },
    });
    if (this.#isClosed || this.#isBecomingPrimary) return;
    const before = this.#follower;
    this.#follower = follower;
    this.#followed = cluster;
    serve(follower.clientsHandler);
    follower.start();
    await before?.close(notReady());
    this.#copiedAtBytes = 0;
    const run = (): Promise<void> =>
      this.#renew(follower, cluster).catch((error: unknown) => this.#renewing?.failed(error));
    this.#renewing = new Controller(
      { clock, random, monitor },
      { name: "standby copy", intervalMs: checkIntervalMs, reconcile: run },
    );
    log.info({ cluster, endpoints: link.endpoints }, "this server follows another cluster");
  }

  #timedSink(cluster: string): ArchiveSink {
    const sink = this.#files.sink(cluster);
    const { time } = this.#writes;
    return {
      write: (...parameters) => time(sink.write(...parameters)),
      reaches: (reaches) => time(sink.reaches(reaches)),
    };
  }

  #newSpool(): LogSpool {
    const { directory, link } = this.#options;
    this.#spool?.close();
    this.#spool = new LogSpool(directory.location, (cluster) => link.ofCluster(cluster));
    if (this.#isClosed) this.#spool.close();
    return this.#spool;
  }

  /**
   * Copies the state again if a restart would have to replay a log that is larger than the state. If that fails, the
   * old copy and its log stay valid.
   */
  async #renew(follower: StandbyFollower, cluster: string): Promise<void> {
    const dueBytes = Math.max(logBytesMin, this.#stateBytes);
    if (follower.storedBytes - this.#copiedAtBytes < dueBytes) return;
    this.#stateBytes = await this.#files.copy(this.#options.link.ofCluster(cluster));
    this.#copiedAtBytes = follower.storedBytes;
  }

  /**
   * Copies the state, retrying while the primary cluster is unavailable. Resolves to undefined if the server is
   * stopping, or is being promoted with the data that it has.
   */
  async #copy(source: FollowedCluster): Promise<StoredBackup | undefined> {
    while (!this.#isClosed && !this.#isBecomingPrimary) {
      try {
        this.#stateBytes = await this.#files.copy(this.#newSpool().forCopy(source));
        this.#reportUnreachable(undefined);
        return await this.#files.stored();
      } catch (error) {
        if (!(error instanceof QuipuError)) throw error;
        // A standby that has an older copy stays up, so that it can be promoted.
        if (this.#follower === undefined && !temporaryCodes.has(error.code)) throw error;
        this.#reportUnreachable(error);
        this.#options.onWaiting(`the state of ${this.#primary.name}: ${error.message}`);
        await sleep(this.#options.directory.location.clock, retryMs);
      }
    }
    return undefined;
  }

  /**
   * Copies the state again after the primary cluster has trimmed records that this standby needs, or after a record has
   * needed a damaged block of the working files. Clients keep reading the old state meanwhile.
   */
  async #copyAgain(follower: StandbyFollower, cluster: string, error: unknown): Promise<void> {
    const isDamage = error instanceof ApplyFailure && error.damage !== undefined;
    if (!isDamage && !hasCode(error, "NOT_FOUND")) throw error;
    const why = isDamage ? "a file on this server is damaged" : "this server was disconnected for too long";
    this.#options.log.warn({ error: error.message }, `${why}: copying the whole state again`);
    await this.#renewing?.close();
    await follower.stop();
    if ((await this.#copy(this.#options.link.ofCluster(cluster))) !== undefined) await this.#follow();
  }

  #reportUnreachable(error: QuipuError | undefined): void {
    const { log } = this.#options;
    if (error !== undefined && this.#problem === undefined) {
      log.warn({ error: error.message }, "cannot follow the other cluster; will retry");
    } else if (error === undefined && this.#problem !== undefined) log.info({}, "following the other cluster again");
    this.#problem = error && reasonOf(error);
  }

  /** Returns the error for clients that try to write. */
  readOnly(): QuipuError {
    const text = `this cluster follows ${this.#primary.name}: send writes there, or promote this one (quipu cluster promote-standby)`;
    return new QuipuError("READ_ONLY", text);
  }

  // Promotion

  /**
   * Promotes the standby. Resolves to a text for the operator once the promotion is certain; the node opens in the
   * background. With `force`, a primary cluster that still serves is told to refuse changes. Rejects with ABORTED if
   * the promotion would lose changes that can be had, or lacks a word from the operator, and with BACKUP_CORRUPT if a stored file is damaged.
   */
  async promote(request: PromotionRequest): Promise<string> {
    const follower = this.#follower;
    if (this.#isPromoting || this.#isBecomingPrimary) {
      throw new QuipuError("ABORTED", "this cluster is already taking over: quipu status shows when it accepts writes");
    }
    if (follower === undefined) throw this.#options.notReady();
    this.#isPromoting = true;
    try {
      return await this.#promote(follower, request);
    } finally {
      this.#isPromoting = false;
    }
  }

  async #promote(follower: StandbyFollower, request: PromotionRequest): Promise<string> {
    const upToDateMs = this.#options.directory.location.clock.wallMs() - follower.lagMs;
    const bytes = await this.#verifyFiles();
    await this.#options.directory.checkTarget?.(bytes);
    const isAnswering = await this.#primary.serves(follower);
    await this.#requireFollowing(follower);
    if (isAnswering) await this.#moveHere(follower, request.force);
    else this.#requireConsent(follower, request);
    await this.#stopFollowing(follower, isAnswering ? "complete" : (request.skip ?? 0));
    this.#becomePrimary().catch((error: unknown) => this.#fail(error));
    const untilMs = follower.hasOnlyComplete ? upToDateMs : follower.completeMs;
    const what = isAnswering
      ? "every write up to now"
      : `every write up to ${timeText(untilMs)}; later ones may be missing`;
    return `This cluster is taking over. It has ${what}. quipu status shows when it accepts writes.`;
  }

  /** Refuses a failover unless the operator has said what the standby cannot find out. */
  #requireConsent(follower: StandbyFollower, request: PromotionRequest): void {
    const { isPrimaryStopped, skip = {}, acceptRepeatedNumbers } = request;
    const onlyUp = follower.shards.flatMap(({ machine }) => onlyUpPrefixes(machine));
    const featureLevel = Math.min(...follower.shards.map(({ machine }) => machine.featureLevel));
    const risk = `${this.#primary.name} is not responding, but it may still accept writes, and two clusters can't be merged`;
    const problems = [
      isPrimaryStopped === true
        ? undefined
        : `${risk}. Stop its nodes or cut them off from all clients, and confirm that with --primary-is-stopped`,
      problemOfSkip(skip, onlyUp),
      acceptRepeatedNumbers === true ? undefined : problemOfFloors(skip, onlyUp, featureLevel),
    ].filter((each) => each !== undefined);
    if (problems.length > 0) throw new QuipuError("ABORTED", `${problems.join(".\n")}.\nNothing was changed`);
  }

  /**
   * Verifies the stored files, since a promotion reads them and not the memory. If it failed later, neither cluster
   * would accept changes. Resolves to their size.
   */
  async #verifyFiles(): Promise<number> {
    try {
      return await this.#files.verify();
    } catch (error) {
      if (!hasCode(error, "BACKUP_CORRUPT")) throw error;
      // Force a new copy. The cause may also be that a renewal removed a file while it was being read.
      this.#copiedAtBytes = -Infinity;
      const next =
        "If the other cluster responds, this server will copy its state again: run the command again in a minute";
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
    const text = `this server is far behind and is copying the state of ${this.#primary.name} again. ${next}`;
    throw new QuipuError("ABORTED", text);
  }

  /**
   * Switches over from a primary cluster that still serves. Resolves when it no longer accepts changes, and this
   * standby has all of them.
   */
  async #moveHere(follower: StandbyFollower, force: boolean): Promise<void> {
    const cluster = this.#followed;
    if (force && cluster !== undefined) return await this.#primary.retire(follower, cluster, await this.#files.id());
    const next = "With --force, that cluster stops accepting writes, and this one takes over with all of its data";
    throw new QuipuError("ABORTED", `${this.#primary.name} is still serving. ${next}`);
  }

  /**
   * Commits to the promotion, which from then on continues even after a crash. If this rejects, the server follows the
   * primary cluster again, or stops.
   */
  async #stopFollowing(follower: StandbyFollower, skip: Skip | "complete"): Promise<void> {
    this.#isBecomingPrimary = true;
    try {
      await this.#copyingAgain;
      this.#spool?.close();
      this.#spool = undefined;
      await this.#renewing?.close();
      await follower.stop();
      const storedMs = (await this.#files.stored())?.description.cutMs ?? 0;
      if (storedMs < follower.completeMs) {
        const has = `${this.#options.directory.path} has data only up to ${timeText(storedMs)}, not up to ${timeText(follower.completeMs)}`;
        const text = `${has}: a file is damaged. The server will fetch the missing data if the other cluster responds. Run the command again`;
        throw new QuipuError("DATA_DIRECTORY_UNUSABLE", text);
      }
      await this.#files.markPromotion(skip);
    } catch (error) {
      this.#isBecomingPrimary = false;
      await this.#follow().catch((failure: unknown) => this.#fail(failure));
      throw error;
    }
  }

  async #becomePrimary(): Promise<void> {
    const { log, openNode, serve } = this.#options;
    log.warn({}, "this cluster is taking over from the one it followed");
    // The follower keeps answering reads until the new state serves.
    const { keys, skipped } = await this.#files.becomePrimary();
    if (this.#isClosed) return;
    serve(await openNode());
    await this.#follower?.close(stopping());
    this.#follower = undefined;
    log.info({ keys, skipped: skipped.length }, "this cluster has taken over and is accepting writes");
    const capped = skipped.filter(({ to, target }) => BigInt(to) < BigInt(target));
    if (capped.length > 0) {
      const examples = capped
        .slice(0, 10)
        .map((name) => new TextDecoder().decode(clientKeyOf(name.database, name.key)));
      log.warn(
        { count: capped.length, examples },
        "ONLYUP counters jumped to their maximum, and will reject additions",
      );
    }
    this.#notifying = await notifyReplaced(this.#options);
    if (this.#isClosed) void this.#notifying?.close();
  }
}

function stopping(): QuipuError {
  return new QuipuError("SHUTTING_DOWN", "the server is stopping");
}
