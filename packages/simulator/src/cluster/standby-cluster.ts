/**
 * Another cluster that follows this one under all faults, and takes over: what it has stored is restored, and the accounts have to hold together
 * what an audit at that moment could have found.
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
  /** Of the cluster, to begin with. */
  readonly backup: StoredBackup;
  readonly failpoint: BackupFailpoint | undefined;
}

/** A node that dies in the middle of an answer is noticed then. */
const answerMsMax = 1_000;

export class StandbyCluster {
  readonly #archive: MemoryArchive;
  readonly #follower: StandbyFollower;
  readonly #source: ImpatientSource;
  readonly #failpoint: BackupFailpoint | undefined;

  private constructor(
    archive: MemoryArchive,
    follower: StandbyFollower,
    source: ImpatientSource,
    failpoint: BackupFailpoint | undefined,
  ) {
    this.#source = source;
    this.#archive = archive;
    this.#follower = follower;
    this.#failpoint = failpoint;
  }

  /** `onBug` gets what no cluster may do to those that follow it. */
  static async start(options: StandbyClusterOptions, onBug: (error: unknown) => void): Promise<StandbyCluster> {
    const { hosts, random, clock, backup, failpoint } = options;
    const archive = new MemoryArchive(backup);
    const source = new ImpatientSource(new ClusterSource(hosts, random), clock);
    const follower = await StandbyFollower.load(archive, {
      source,
      sink: archive,
      clock,
      random,
      readOnly: () => new QuipuError("READ_ONLY", "this cluster follows another one"),
      onHandler: () => undefined,
      onAway: () => undefined,
      // The cluster may have trimmed its log too early. A server copies the state anew then; here the next standby cluster does.
      onStopped: (error) => {
        if (!(error instanceof QuipuError)) onBug(error);
      },
      ...(failpoint === undefined ? {} : { failpoint }),
    });
    follower.start();
    return new StandbyCluster(archive, follower, source, failpoint);
  }

  /** It does not reach the other cluster until `pause` resolves, and so falls behind. */
  async cutOffDuring(pause: Promise<unknown>): Promise<void> {
    this.#source.isCutOff = true;
    await pause;
    this.#source.isCutOff = false;
  }

  /**
   * A shard that has not reached the complete moment may still get a record of it, and a takeover would lack that. An audit notices this only if the
   * other cluster is lost within those milliseconds.
   */
  checkMoment(): void {
    const { shards, completeMs } = this.#follower;
    for (const { shard, machine } of shards) {
      const text = (): string =>
        `a replica takes ${completeMs} for complete, but shard ${shard} is at ${machine.logTimeMs}`;
      check(machine.logTimeMs >= completeMs, "transaction-torn", text);
    }
  }

  /** The other cluster is lost: the state at the last moment that is whole. */
  async takeOver(): Promise<readonly RestoredMachine[]> {
    await this.#follower.stop();
    return await restored(this.#archive, this.#failpoint);
  }

  /** The same, with everything that was acknowledged before the call. Undefined: the other cluster did not answer. */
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

/** Gives up on answers that do not come. */
class ImpatientSource implements FollowedCluster {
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
