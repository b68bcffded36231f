/**
 * The statistics of a shard without a replica on this node. They are cached from its forwarding service, and refreshed
 * when they are used and old.
 */
import { type Clock, type Lsn, lsn } from "@quipu/core";
import { type DatabaseStatistics, featureLevelMin, type MachineStatistics } from "@quipu/state";
import type { ShardSummary } from "../requests/caller.ts";
import type { ShardTotals, ShardReport } from "./requests.ts";
import type { ServiceLink } from "./service-link.ts";

/** A report of overload expires after this time, because the service may have recovered. */
const overloadMs = 100;
/** The age at which the cached figures of the shard are refreshed on their next use. */
const figuresMsMax = 1_000;

/** The state of a shard, as its forwarding service last reported it. */
export class RemoteState {
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #levelOfCluster: () => number;
  #report: ShardReport | undefined;
  #heardMs = 0;
  #logTimeMs = 0;

  constructor(clock: Pick<Clock, "monotonicMs">, levelOfCluster: () => number = () => featureLevelMin) {
    this.#clock = clock;
    this.#levelOfCluster = levelOfCluster;
  }

  heard(report: ShardReport): void {
    this.#report = report;
    this.#heardMs = this.#clock.monotonicMs();
    this.#logTimeMs = Math.max(this.#logTimeMs, report.logTimeMs);
  }

  /** The highest log time in all replies that this node has received. */
  get logTimeMs(): number {
    return this.#logTimeMs;
  }

  /** The level of the next record: as on a replica, the cluster's counts before the shard has a record with it. */
  get featureLevel(): number {
    return Math.max(this.#report?.featureLevel ?? featureLevelMin, this.#levelOfCluster());
  }

  /** True if the log has no leader, or if no service has replied yet, which means that none is reachable. */
  get isLeaderless(): boolean {
    return this.#report?.isLeaderless !== false;
  }

  get isOverloaded(): boolean {
    return this.#report?.isOverloaded === true && this.#clock.monotonicMs() - this.#heardMs < overloadMs;
  }
}

/** The figures of a shard of which nothing is known yet. */
export const emptyTotals: ShardTotals = {
  statistics: {
    keys: 0,
    keysWithExpiry: 0,
    expiredKeys: 0,
    sessions: 0,
    idempotencyEntries: 0,
    holdEntries: 0,
    takenKeys: 0,
    takenBytes: 0,
    lockContenders: 0,
    locks: 0,
    writers: 0,
    storedBytes: 0,
  },
  databases: [],
  position: lsn(0),
};

export class RemoteSummary implements ShardSummary {
  readonly #link: ServiceLink;
  readonly #state: RemoteState;
  readonly #nowMs: () => number;
  readonly #clock: Pick<Clock, "monotonicMs">;
  #figures = emptyTotals;
  #askedMs = Number.NEGATIVE_INFINITY;

  constructor(link: ServiceLink, state: RemoteState, nowMs: () => number, clock: Pick<Clock, "monotonicMs">) {
    this.#link = link;
    this.#state = state;
    this.#nowMs = nowMs;
    this.#clock = clock;
  }

  get logTimeMs(): number {
    return this.#state.logTimeMs;
  }

  get featureLevel(): number {
    return this.#state.featureLevel;
  }

  get presentMs(): number {
    return this.#nowMs();
  }

  get appliedLsn(): Lsn {
    return this.#present().position;
  }

  get statistics(): MachineStatistics {
    return this.#present().statistics;
  }

  get databases(): readonly DatabaseStatistics[] {
    return this.#present().databases;
  }

  #present(): ShardTotals {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - this.#askedMs >= figuresMsMax) {
      this.#askedMs = nowMs;
      this.#link.ask({ type: "figures" }).then(
        ({ answer }) => {
          if (answer.type === "figures") this.#figures = answer.figures;
        },
        () => undefined,
      );
    }
    return this.#figures;
  }
}
