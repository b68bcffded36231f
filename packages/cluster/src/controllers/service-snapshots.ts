/**
 * State snapshots in the service that keeps a shard's log at present, if the nodes have too few copies of the state
 * ({@link SnapshotPlaces}): the service then has everything that was acknowledged, and its log is trimmed only up to the newest
 * snapshot.
 */
import { type Clock, QuipuError, type Random } from "@quipu/core";
import type { LogletName } from "@quipu/log";
import {
  type PublisherSettings,
  Recurring,
  type Shard,
  SnapshotPublisher,
  type SnapshotRepository,
} from "@quipu/shard";
import type { SnapshotPlaces } from "../backends/log-backend.ts";
import type { LogView } from "../logs/log-view.ts";

export interface ServiceSnapshotsOptions {
  readonly places: SnapshotPlaces;
  readonly number: number;
  /** Undefined: this node has no replica at present. */
  readonly shard: () => Shard | undefined;
  readonly view: Pick<LogView, "log">;
  readonly clock: Clock;
  readonly random: Random;
  /** No snapshot could be published: the log is not trimmed meanwhile. */
  readonly onFailure: (error: QuipuError) => void;
  readonly onFatal: (error: unknown) => void;
  readonly settings?: Partial<PublisherSettings>;
}

interface Publishing {
  readonly place: string;
  readonly repository: SnapshotRepository;
  readonly publisher: SnapshotPublisher;
}

/** How soon a switch is noticed. */
const lookMs = 1_000;

export class ServiceSnapshots {
  readonly #options: ServiceSnapshotsOptions;
  #publishing: Publishing | undefined;
  /** In services that the log has left. */
  readonly #left: Set<SnapshotRepository> = new Set();
  readonly #looks: Recurring;

  constructor(options: ServiceSnapshotsOptions) {
    this.#options = options;
    const { clock, random } = options;
    this.#looks = new Recurring({ clock, random, everyMs: lookMs, run: () => this.#look() });
  }

  /** The log may be trimmed up to here, whatever the nodes' disks have. */
  get trimLimit(): number {
    const place = this.#placeOf(this.#lastSegment);
    if (place === undefined) return Number.POSITIVE_INFINITY;
    return place === this.#publishing?.place ? this.#publishing.publisher.publishedUpTo : 0;
  }

  async close(): Promise<void> {
    await this.#looks.close();
    await this.#publishing?.publisher.close();
  }

  get #lastSegment(): LogletName | undefined {
    return this.#options.view.log.chain().segments.at(-1);
  }

  #placeOf(segment: LogletName | undefined): string | undefined {
    return segment === undefined ? undefined : this.#options.places.placeOf(this.#options.number, segment);
  }

  async #look(): Promise<void> {
    try {
      await this.#follow();
      await this.#clearLeft();
    } catch (error) {
      // The service may be unreachable; the next look tries again.
      if (!(error instanceof QuipuError)) this.#options.onFatal(error);
    }
  }

  async #follow(): Promise<void> {
    const { places, number, shard } = this.#options;
    const segment = shard() === undefined ? undefined : this.#lastSegment;
    const place = this.#placeOf(segment);
    const present = this.#publishing;
    if (place === present?.place) return;
    const isNeeded = segment !== undefined && place !== undefined;
    const repository = isNeeded ? await places.repositoryOf(number, segment) : undefined;
    if (this.#looks.isClosed) return;
    if (isNeeded && present !== undefined && repository === present.repository) {
      this.#publishing = { ...present, place };
      return;
    }
    this.#publishing = undefined;
    if (present !== undefined) {
      this.#left.add(present.repository);
      await present.publisher.close();
    }
    if (!isNeeded || repository === undefined || this.#looks.isClosed) return;
    this.#publishing = { place, repository, publisher: this.#publisherTo(repository) };
  }

  /** Removes the snapshots from services that keep no segment of the log any more. */
  async #clearLeft(): Promise<void> {
    if (this.#left.size === 0 || this.#looks.isClosed) return;
    const { places, number, view } = this.#options;
    const { segments } = view.log.chain();
    const inUse = new Set(await Promise.all(segments.map((segment) => places.repositoryOf(number, segment))));
    for (const repository of this.#left) {
      if (inUse.has(repository)) continue;
      await repository.clear();
      this.#left.delete(repository);
    }
  }

  #publisherTo(repository: SnapshotRepository): SnapshotPublisher {
    const { shard, clock, random, onFailure, onFatal, settings } = this.#options;
    return new SnapshotPublisher({
      repository,
      clock,
      random,
      applied: () => shard()?.applied,
      make: async () => await shard()?.makeSnapshot(0),
      // Trims the log: a service that is full takes writes again as soon as there is room.
      onPublished: async () => await shard()?.checkpoint(),
      onFailure,
      onFatal,
      ...(settings === undefined ? {} : { settings }),
    });
  }
}
