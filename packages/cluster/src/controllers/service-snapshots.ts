/**
 * Publishes snapshots of a shard's state to the external service that currently stores its log, if the nodes have too
 * few copies of the state ({@link SnapshotLocations}). The log is trimmed only up to the newest snapshot, so the service
 * has everything that was acknowledged.
 */
import { type Clock, QuipuError, type Random } from "@quipu/core";
import type { LogletName } from "@quipu/log";
import {
  Controller,
  type ControllerContext,
  type PublisherSettings,
  type Shard,
  SnapshotPublisher,
  type SnapshotRepository,
} from "@quipu/shard";
import type { SnapshotLocations } from "../backends/log-backend.ts";
import type { LogView } from "../logs/log-view.ts";

export interface ServiceSnapshotsOptions extends ControllerContext {
  readonly locations: SnapshotLocations;
  readonly number: number;
  /** Returns this node's replica of the shard, or undefined if it has none at present. */
  readonly shard: () => Shard | undefined;
  readonly view: Pick<LogView, "log">;
  readonly clock: Clock;
  readonly random: Random;
  /** Called if a snapshot could not be published. The log is not trimmed until one is. */
  readonly onFailure: (error: QuipuError) => void;
  readonly onFatal: (error: unknown) => void;
  readonly settings?: Partial<PublisherSettings> | undefined;
}

interface Publishing {
  readonly location: string;
  readonly repository: SnapshotRepository;
  readonly publisher: SnapshotPublisher;
}

/** The interval of the check for an engine switch. */
const checkIntervalMs = 1_000;

export class ServiceSnapshots {
  readonly #options: ServiceSnapshotsOptions;
  #publishing: Publishing | undefined;
  /** The repositories in services that the log has switched away from. They still have to be cleared. */
  readonly #left: Set<SnapshotRepository> = new Set();
  readonly #loop: Controller;

  constructor(options: ServiceSnapshotsOptions) {
    this.#options = options;
    this.#loop = new Controller(options, {
      name: "service snapshots",
      intervalMs: checkIntervalMs,
      reconcile: () => this.#reconcile(),
    });
  }

  /** The highest position up to which the log may be trimmed, regardless of the nodes' checkpoints. */
  get trimLimit(): number {
    const location = this.#locationOf(this.#lastSegment);
    if (location === undefined) return Number.POSITIVE_INFINITY;
    return location === this.#publishing?.location ? this.#publishing.publisher.publishedUpTo : 0;
  }

  async close(): Promise<void> {
    await this.#loop.close();
    await this.#publishing?.publisher.close();
  }

  get #lastSegment(): LogletName | undefined {
    return this.#options.view.log.chain().segments.at(-1);
  }

  #locationOf(segment: LogletName | undefined): string | undefined {
    return segment === undefined ? undefined : this.#options.locations.locationOf(this.#options.number, segment);
  }

  async #reconcile(): Promise<void> {
    await this.#follow();
    await this.#clearLeft();
  }

  async #follow(): Promise<void> {
    const { locations, number, shard } = this.#options;
    const segment = shard() === undefined ? undefined : this.#lastSegment;
    const location = this.#locationOf(segment);
    const present = this.#publishing;
    if (location === present?.location) return;
    const isNeeded = segment !== undefined && location !== undefined;
    const repository = isNeeded ? await locations.repositoryOf(number, segment) : undefined;
    if (this.#loop.isClosed) return;
    if (isNeeded && present !== undefined && repository === present.repository) {
      this.#publishing = { ...present, location };
      return;
    }
    this.#publishing = undefined;
    if (present !== undefined) {
      this.#left.add(present.repository);
      await present.publisher.close();
    }
    if (!isNeeded || repository === undefined || this.#loop.isClosed) return;
    this.#publishing = { location, repository, publisher: this.#publisherTo(repository) };
  }

  /** Removes the snapshots from services that keep no segment of the log any more. */
  async #clearLeft(): Promise<void> {
    if (this.#left.size === 0 || this.#loop.isClosed) return;
    const { locations, number, view } = this.#options;
    const { segments } = view.log.chain();
    const inUse = new Set(await Promise.all(segments.map((segment) => locations.repositoryOf(number, segment))));
    for (const repository of this.#left) {
      if (inUse.has(repository)) continue;
      await repository.clear();
      this.#left.delete(repository);
    }
  }

  #publisherTo(repository: SnapshotRepository): SnapshotPublisher {
    const { shard, clock, random, onFailure, onFatal, monitor, settings } = this.#options;
    return new SnapshotPublisher({
      repository,
      clock,
      random,
      applied: () => shard()?.applied,
      make: async () => await shard()?.makeSnapshot(0),
      // A checkpoint trims the log, so that a full service accepts writes again as soon as possible.
      onPublished: async () => await shard()?.checkpoint(),
      onFailure,
      onFatal,
      monitor,
      settings,
    });
  }
}
