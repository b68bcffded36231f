/**
 * The datastore of a simulated cluster. All nodes share one model of
 * it, which delays, loses and repeats their requests, and has outages.
 */
import type { Clock, QuipuError, Random } from "@quipu/core";
import type { ExternalEngineOptions, ExternalFailpoint, ExternalService } from "@quipu/log";
import { SimulatedClock, WallClock } from "../clock.ts";
import type { ModelLog } from "../external/model-log.ts";
import { ModelEnsemble, noFaults } from "../external/model-service.ts";
import { NodeMarks } from "../external/node-marks.ts";
import type { Scheduler } from "../scheduler.ts";
import type { DatastoreChecker } from "./datastore-checker.ts";
import type { ClusterSwarm } from "./swarm.ts";

export interface ClusterServiceOptions {
  readonly scheduler: Scheduler;
  readonly split: () => Random;
  /** Called when the service does not have the data that was written to it. */
  readonly onDamage: (error: QuipuError) => void;
  readonly failpoint: ExternalFailpoint | undefined;
  readonly swarm: ClusterSwarm;
  readonly checker: DatastoreChecker;
  readonly guard: (action: () => void) => void;
  /** Called when the metadata log has got a batch. */
  readonly onMetadata: () => void;
}

export interface ServiceHandle {
  readonly engine: Pick<ExternalEngineOptions, "settings" | "onDamage" | "failpoint">;
  readonly service: ExternalService;
  /** Called when the node dies. It gets no more answers. */
  close(): void;
}

const healedDelayMsMax = 2;
const deadlineMs = 3_000;
const datastorePollMs = 1_000;
/** With these, drivers often read old batches again. */
const smallLimits = { batchRecordsMax: 2, windowBytesMax: 300, indexMax: 8 };

export class ClusterService {
  readonly #options: ClusterServiceOptions;
  readonly #ensemble: ModelEnsemble;
  /** The marks of each node. They survive its process. */
  readonly #marks: Map<number, NodeMarks> = new Map();
  /** The nodes that have refused to start after a failover. Undefined if the service has lost nothing. */
  #refused: Set<number> | undefined;
  /** The damaged batches, with their true content. */
  readonly #damaged: { readonly log: ModelLog; readonly number: number; readonly bytes: Uint8Array }[] = [];
  /** The nodes that cannot reach the service. */
  readonly cutOff: Set<number> = new Set();

  constructor(options: ClusterServiceOptions) {
    this.#options = options;
    const { scheduler, split, failpoint, swarm, checker, guard, onMetadata } = options;
    const random = split();
    const seldom = (limit: number): number => {
      if (swarm.isServiceHarsh) return Math.ceil(limit / 2) + random.below(limit / 2);
      return random.chance(1, 2) ? 0 : random.below(limit);
    };
    const scaled = (limit: number): number => (seldom(limit) * swarm.serviceFaultPercent) / 100;
    const checkComplete = (): void => guard(() => this.hasLost || checker.checkComplete(this.#ensemble));
    this.#ensemble = new ModelEnsemble({
      clock: new SimulatedClock(scheduler, new WallClock(scheduler, 1), { alive: true }, split()),
      random: split(),
      faults: {
        delayMsMax: 1 + random.below(20),
        timeoutMs: 100 + random.below(500),
        requestsLost: scaled(100),
        answersLost: scaled(200),
        requestsLate: scaled(200),
        // A harsh service executes a late request soon after its timeout, so that it races with the next attempt.
        lateMsMax: random.below(swarm.isServiceHarsh ? 60 : 1_500),
        hintsMissed: seldom(1_000),
        hintsWrong: seldom(500),
        readsOld: seldom(1_000),
      },
      ...(failpoint === undefined ? {} : { failpoint }),
      onRegister: (key, _, value) => {
        checker.stored(key, value);
        checkComplete();
      },
      onBatch: (log, batch) =>
        guard(() => {
          if (!checker.appended(log, batch)) return;
          checkComplete();
          onMetadata();
        }),
      onRemoval: checkComplete,
      hasStandby: swarm.losesBatches,
      sharesAppends: swarm.losesBatches || random.chance(1, 3),
      ...(swarm.isOverLimit ? { room: { usedBytes: 1, bytesMax: 1 } } : {}),
    });
  }

  /** Connects one incarnation of a node. */
  connect(node: number, clock: Clock): ServiceHandle {
    const { failpoint, onDamage, swarm } = this.#options;
    const marks = this.#marks.get(node) ?? new NodeMarks();
    this.#marks.set(node, marks);
    const service = this.#ensemble.connect(marks, { clock, isCutOff: () => this.cutOff.has(node) });
    const pollMs = (datastorePollMs * swarm.membershipPercent) / 100;
    const settings = { deadlineMs, ...smallLimits, pollMs };
    const engine = { settings, onDamage, marks, ...(failpoint === undefined ? {} : { failpoint }) };
    return { engine, service, close: () => void service.close() };
  }

  dump(): ModelEnsemble {
    return this.#ensemble.copy();
  }

  set isDown(isDown: boolean) {
    this.#ensemble.isDown = isDown;
  }

  set isFull(isFull: boolean) {
    this.#ensemble.isFull = isFull;
  }

  get hasLost(): boolean {
    return this.#refused !== undefined;
  }

  /** True if the node has refused to start since the service lost batches. */
  isRefusedBy(node: number): boolean {
    return this.#refused?.has(node) === true;
  }

  /**
   * Records that a node ended because its log is damaged, perhaps at its start. Returns false if the service has lost
   * nothing.
   */
  refusedBy(node: number, isAtStart: boolean): boolean {
    if (isAtStart) this.#refused?.add(node);
    return this.hasLost;
  }

  /**
   * Promotes a standby of the service that lacks the last batches of `log`. All `nodes` have seen one of those batches,
   * because a node that has seen none cannot notice the loss. Returns false if no standby is that far behind.
   */
  failOver(log: string, nodes: number): boolean {
    const known = [...this.#marks.values()].map((marks) => marks.load(log)?.number ?? 0);
    if (known.length < nodes || !this.#ensemble.logs.has(log)) return false;
    if (!this.#ensemble.failOver(log, Math.min(...known))) return false;
    this.#refused = new Set();
    return true;
  }

  /** Removes or changes one of the last batches of some logs. Returns false if earlier damage is still there. */
  damageBatches(random: Random): boolean {
    if (this.#damaged.length > 0) return false;
    for (const log of this.#ensemble.logs.values()) {
      const number = log.head().nextBatch - 1 - random.below(3);
      const [bytes] = log.read(number, Infinity, 1);
      if (bytes === undefined || random.chance(1, 3)) continue;
      log.damage(number, random.chance(1, 2) ? undefined : bytes.slice(1));
      this.#damaged.push({ log, number, bytes });
    }
    return this.#damaged.length > 0;
  }

  /** Puts the damaged batches back, as an operator has to if no node is past them. */
  putBatchesBack(): void {
    for (const { log, number, bytes } of this.#damaged.splice(0))
      if (number >= log.head().firstBatch) log.damage(number, bytes);
  }

  heal(): void {
    this.putBatchesBack();
    this.#ensemble.isDown = false;
    this.#ensemble.isFull = false;
    this.cutOff.clear();
    this.#ensemble.faults = { ...noFaults, delayMsMax: healedDelayMsMax };
  }
}
