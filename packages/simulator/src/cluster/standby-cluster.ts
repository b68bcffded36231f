/**
 * A standby that follows the simulated cluster through all faults and is then promoted. Its stored data is restored,
 * and the accounts must add up to a total that an audit at that moment could have found.
 */
import {
  StandbyFollower,
  type Chunks,
  type FollowedCluster,
  type RestoredMachine,
  type StoredBackup,
} from "@quipu/backup";
import { type Clock, QuipuError, type Random } from "@quipu/core";
import type { BackupFailpoint } from "@quipu/shard";
import { check } from "../failure.ts";
import { ClusterSource, restored } from "./backups.ts";
import type { ClusterHost } from "./host.ts";
import { MemoryArchive } from "./memory-archive.ts";

export interface StandbyClusterOptions {
  readonly hosts: readonly ClusterHost[];
  readonly random: Random;
  readonly clock: Clock;
  /** The backup of the primary cluster from which the standby starts. */
  readonly backup: StoredBackup;
  readonly failpoint: BackupFailpoint | undefined;
}

/** The timeout for an answer of the primary cluster. It detects a node that dies in the middle of one. */
const answerMsMax = 1_000;

export class StandbyCluster {
  readonly #archive: MemoryArchive;
  readonly #follower: StandbyFollower;
  readonly #source: TimeoutSource;
  readonly #failpoint: BackupFailpoint | undefined;

  private constructor(
    archive: MemoryArchive,
    follower: StandbyFollower,
    source: TimeoutSource,
    failpoint: BackupFailpoint | undefined,
  ) {
    this.#source = source;
    this.#archive = archive;
    this.#follower = follower;
    this.#failpoint = failpoint;
  }

  /** Starts a standby. `onBug` gets the errors that no fault of the primary cluster may cause. */
  static async start(options: StandbyClusterOptions, onBug: (error: unknown) => void): Promise<StandbyCluster> {
    const { hosts, random, clock, backup, failpoint } = options;
    const archive = new MemoryArchive(backup);
    const source = new TimeoutSource(new ClusterSource(hosts, random), clock);
    const follower = await StandbyFollower.load(archive, {
      source,
      sink: archive,
      clock,
      random,
      readOnly: () => new QuipuError("READ_ONLY", "this cluster follows another one"),
      onHandler: () => undefined,
      onAway: () => undefined,
      // The primary cluster may have trimmed its log too early. A server then copies the state again; here the next
      // standby does.
      onStopped: (error) => {
        if (!(error instanceof QuipuError)) onBug(error);
      },
      ...(failpoint === undefined ? {} : { failpoint }),
    });
    follower.start();
    return new StandbyCluster(archive, follower, source, failpoint);
  }

  /** Cuts the standby off from the primary cluster until `pause` resolves, so that it falls behind. */
  async cutOffDuring(pause: Promise<unknown>): Promise<void> {
    this.#source.isCutOff = true;
    await pause;
    this.#source.isCutOff = false;
  }

  /**
   * Checks that every shard has reached the moment that the standby considers complete. A shard that has not may still
   * get a record of that moment, which a promotion would lack. An audit notices this only if the primary cluster is
   * lost within those milliseconds.
   */
  checkMoment(): void {
    const { shards, completeMs } = this.#follower;
    for (const { shard, machine } of shards) {
      const text = (): string =>
        `a replica takes ${completeMs} for complete, but shard ${shard} is at ${machine.logTimeMs}`;
      check(machine.logTimeMs >= completeMs, "transaction-torn", text);
    }
  }

  /** Promotes the standby as if the primary cluster were lost. Returns the state at the last complete moment. */
  async takeOver(): Promise<readonly RestoredMachine[]> {
    await this.#follower.stop();
    return await restored(this.#archive, this.#failpoint);
  }

  /**
   * Promotes the standby with everything that was acknowledged before the call. Returns undefined if the primary
   * cluster did not answer.
   */
  async takeOverAll(): Promise<readonly RestoredMachine[] | undefined> {
    try {
      await this.#follower.finish();
    } catch (error) {
      await this.#follower.stop();
      if (error instanceof QuipuError) return undefined;
      throw error;
    }
    return await this.takeOver();
  }
}

/** Adds a timeout to every request to the primary cluster. */
class TimeoutSource implements FollowedCluster {
  readonly #source: FollowedCluster;
  readonly #clock: Pick<Clock, "setTimer">;
  isCutOff = false;

  constructor(source: FollowedCluster, clock: Pick<Clock, "setTimer">) {
    this.#source = source;
    this.#clock = clock;
  }

  cluster(): ReturnType<FollowedCluster["cluster"]> {
    return this.#inTime(this.#source.cluster());
  }

  openState(shard: number): ReturnType<FollowedCluster["openState"]> {
    return this.#inTime(this.#source.openState(shard));
  }

  readLog(shard: number, after: number, pastMs: number): Chunks {
    return this.#chunks(() => this.#source.readLog(shard, after, pastMs));
  }

  readApplied(shard: number, after: number): Chunks {
    return this.#chunks(() => this.#source.readApplied(shard, after));
  }

  async *#chunks(read: () => Chunks): Chunks {
    if (this.isCutOff) throw new QuipuError("CONNECTION_LOST", "the other cluster cannot be reached");
    const chunks = read()[Symbol.asyncIterator]();
    for (;;) {
      const next = await this.#inTime(chunks.next());
      if (next.done === true) return;
      yield next.value;
    }
  }

  async #inTime<Result>(answer: Promise<Result>): Promise<Result> {
    let cancel = (): void => undefined;
    const late = new Promise<never>((_, reject) => {
      const text = "the other cluster does not answer";
      cancel = this.#clock.setTimer(answerMsMax, () => reject(new QuipuError("CONNECTION_LOST", text)));
    });
    return await Promise.race([answer, late]).finally(cancel);
  }
}
