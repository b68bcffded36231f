/**
 * An external coordination service as the log backend of a simulated cluster. All nodes share one model of it, which
 * delays, loses and repeats their requests, and has outages.
 */
import type { Clock, QuipuError, Random } from "@quipu/core";
import { externalEngine, type ExternalFailpoint, type ExternalService, type LogletEngine } from "@quipu/log";
import { SimulatedClock, WallClock } from "../clock.ts";
import { ModelEnsemble, noFaults } from "../external/model-service.ts";
import { NodeMarks } from "../external/node-marks.ts";
import type { Scheduler } from "../scheduler.ts";

export interface ClusterServiceOptions {
  readonly scheduler: Scheduler;
  readonly split: () => Random;
  /** Called when the service does not have the data that was written to it. */
  readonly onDamage: (error: QuipuError) => void;
  readonly failpoint: ExternalFailpoint | undefined;
  /** Called when a register has changed. */
  readonly onRegister: (key: string, version: number, value: Uint8Array) => void;
  /** True if the drivers have small limits, so that they often read old batches again. */
  readonly hasSmallLimits: boolean;
  readonly isHarsh: boolean;
  /** True if the service, like PostgreSQL, can lose acknowledged writes: see {@link ClusterService.failOver}. */
  readonly hasStandby: boolean;
}

export interface ServiceHandle {
  readonly engine: LogletEngine;
  readonly service: ExternalService;
  /** Called when the node dies. It gets no more answers. */
  close(): void;
}

const healedDelayMsMax = 2;
const deadlineMs = 3_000;
const smallLimits = { batchRecordsMax: 2, windowBytesMax: 300, indexMax: 8 };

export class ClusterService {
  readonly #options: ClusterServiceOptions;
  readonly #ensemble: ModelEnsemble;
  /** The marks of each node. They survive its process. */
  readonly #marks: Map<number, NodeMarks> = new Map();
  /** The nodes that have refused to start after a failover. Undefined if the service has lost nothing. */
  #refused: Set<number> | undefined;

  constructor(options: ClusterServiceOptions) {
    this.#options = options;
    const { scheduler, split, failpoint } = options;
    const random = split();
    const seldom = (limit: number): number => {
      if (options.isHarsh) return Math.ceil(limit / 2) + random.below(limit / 2);
      return random.chance(1, 2) ? 0 : random.below(limit);
    };
    this.#ensemble = new ModelEnsemble({
      clock: new SimulatedClock(scheduler, new WallClock(scheduler, 1), { alive: true }, split()),
      random: split(),
      faults: {
        delayMsMax: 1 + random.below(20),
        timeoutMs: 100 + random.below(500),
        requestsLost: seldom(100),
        answersLost: seldom(200),
        requestsLate: seldom(200),
        // A harsh service executes a late request soon after its timeout, so that it races with the next attempt.
        lateMsMax: random.below(options.isHarsh ? 60 : 1_500),
        hintsMissed: seldom(1_000),
        hintsWrong: seldom(500),
        readsOld: seldom(1_000),
      },
      ...(failpoint === undefined ? {} : { failpoint }),
      onRegister: options.onRegister,
      hasStandby: options.hasStandby,
    });
  }

  /** Connects one incarnation of a node. */
  connect(node: number, clock: Clock, random: Random): ServiceHandle {
    const { failpoint, onDamage, hasSmallLimits } = this.#options;
    const marks = this.#marks.get(node) ?? new NodeMarks();
    this.#marks.set(node, marks);
    const service = this.#ensemble.connect(marks);
    const engine = externalEngine({
      service,
      clock,
      random,
      settings: { deadlineMs, ...(hasSmallLimits ? smallLimits : {}) },
      onDamage,
      ...(failpoint === undefined ? {} : { failpoint }),
    });
    return { engine, service, close: () => void service.close() };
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

  heal(): void {
    this.#ensemble.isDown = false;
    this.#ensemble.isFull = false;
    this.#ensemble.faults = { ...noFaults, delayMsMax: healedDelayMsMax };
  }
}
