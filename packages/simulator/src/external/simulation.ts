/**
 * Simulates several nodes on one log of a model service, with faults of the service and crashes of nodes. It tests the
 * driver of external engines alone, without a replica. One seed gives one run, which throws `SimulationFailure` if the
 * loglet contract is violated.
 */
import { type Clock, lsn, QuipuError, type Random, SeededRandom } from "@quipu/core";
import { externalEngine, type ExternalEngineSettings, type ExternalFailpoint, type Loglet } from "@quipu/log";
import { SimulatedClock, WallClock } from "../clock.ts";
import { check, SimulationFailure } from "../failure.ts";
import { type ProcessIncarnation, Scheduler } from "../scheduler.ts";
import { LogChecker, type LogObserver } from "./log-checker.ts";
import { NodeMarks } from "./node-marks.ts";
import { ModelEnsemble, type ModelServiceFaults, noFaults } from "./model-service.ts";
import { allMicrotasks } from "../microtasks.ts";

export interface ExternalSimulationOptions {
  readonly seed: number;
  readonly failpoint?: ExternalFailpoint;
  /** Overrides the faults that the seed draws. */
  readonly faults?: Partial<ModelServiceFaults>;
  /** True if some node must seal the log. Otherwise that happens in half of the runs. */
  readonly seal?: boolean;
  /** True if a batch is removed or changed while no running node has read it. */
  readonly damage?: boolean;
  /** True if the service is like PostgreSQL, and promotes a standby that lacks the last acknowledged batches. */
  readonly failover?: boolean;
}

export interface ExternalSimulationResult {
  /** "refused": the service lost acknowledged batches, and every node refuses to go on. */
  readonly end: "whole" | "refused";
  readonly acknowledged: number;
  readonly unknown: number;
  readonly refused: number;
  readonly positions: number;
  readonly crashes: number;
  readonly batches: number;
  readonly virtualMs: number;
}

/** Small limits and a short deadline, so that many deadlines pass in one run. */
const settings: Partial<ExternalEngineSettings> = {
  deadlineMs: 2000,
  batchRecordsMax: 8,
  windowBytesMax: 300,
  indexMax: 8,
  appendsMax: 24,
};
const nodes = 3;
const runMs = 20_000;
/** The time after the last fault within which every request must have an outcome. */
const restMsMax = 60_000;

interface Node {
  readonly number: number;
  readonly incarnation: ProcessIncarnation;
  readonly loglet: Loglet;
  readonly observer: LogObserver;
  readonly kill: () => void;
}

export async function runExternalSimulation(options: ExternalSimulationOptions): Promise<ExternalSimulationResult> {
  return new ExternalSimulation(options).run();
}

class ExternalSimulation {
  readonly #options: ExternalSimulationOptions;
  readonly #random: Random;
  readonly #scheduler: Scheduler;
  readonly #wall: WallClock;
  readonly #clock: Clock;
  readonly #ensemble: ModelEnsemble;
  readonly #checker: LogChecker = new LogChecker();
  readonly #up: Map<number, Node> = new Map();
  #parameters = "";
  #incarnations = 0;
  #crashes = 0;
  #sealedTail: number | undefined;
  #faultsEnd = false;
  #damaged = 0;
  /** The service has lost acknowledged batches. */
  #hasLost = false;
  /** The marks that each node keeps on its own disk. They survive its process. */
  readonly #marks: readonly NodeMarks[] = Array.from({ length: nodes }, () => new NodeMarks());
  #failure: Error | undefined;

  constructor(options: ExternalSimulationOptions) {
    this.#options = options;
    this.#random = new SeededRandom(options.seed);
    const split = (): Random => new SeededRandom(this.#random.uint32());
    this.#scheduler = new Scheduler(split());
    this.#wall = new WallClock(this.#scheduler);
    this.#clock = new SimulatedClock(this.#scheduler, this.#wall, { alive: true }, split());
    const seldom = (limit: number): number => (this.#random.chance(1, 2) ? 0 : this.#random.below(limit));
    this.#ensemble = new ModelEnsemble({
      clock: this.#clock,
      random: split(),
      faults: {
        delayMsMax: 1 + this.#random.below(30),
        timeoutMs: 100 + this.#random.below(900),
        requestsLost: seldom(100),
        answersLost: seldom(200),
        requestsLate: seldom(200),
        lateMsMax: this.#random.below(1500),
        hintsMissed: seldom(1000),
        hintsWrong: seldom(500),
        readsOld: seldom(1000),
        ...options.faults,
      },
      ...(this.#random.chance(1, 4) ? { bytesMax: 4000 + this.#random.below(20_000) } : {}),
      ...(options.failpoint === undefined ? {} : { failpoint: options.failpoint }),
      hasStandby: options.failover === true,
    });
  }

  async run(): Promise<ExternalSimulationResult> {
    const { seed } = this.#options;
    try {
      this.#guard(this.#begin());
      await this.#runUntil(() => this.#clock.monotonicMs() >= runMs, "the run does not end");
      await this.#heal();
      return this.#result();
    } catch (error) {
      if (error instanceof SimulationFailure)
        throw new SimulationFailure(error.check, `seed ${seed}: ${error.message}`);
      throw new SimulationFailure("threw", `seed ${seed}: ${String(error)}`, error);
    }
  }

  async #begin(): Promise<void> {
    // This timer advances the time even if nothing else happens.
    this.#after(runMs, () => undefined);
    while (this.#parameters === "") {
      this.#parameters = await this.#engine({ alive: true })
        .prepare()
        .catch(() => "");
    }
    for (let number = 1; number <= nodes; number++) this.#guard(this.#start(number));
    this.#every(3000, () => this.#outage());
    this.#every(4000, () => this.#crash());
    this.#every(1500, () => this.#trim());
    if (this.#random.chance(1, 2) || this.#options.seal === true)
      this.#after(runMs / 2 + this.#random.below(runMs / 2), () => this.#seal());
    if (this.#options.damage === true) this.#after(runMs / 2, () => this.#damage());
    if (this.#options.failover === true) this.#after(this.#random.below(runMs / 2), () => this.#failOver());
  }

  #engine(incarnation: ProcessIncarnation, service = this.#ensemble.connect()): ReturnType<typeof externalEngine> {
    const { failpoint } = this.#options;
    return externalEngine({
      service,
      clock: new SimulatedClock(this.#scheduler, this.#wall, incarnation, new SeededRandom(this.#random.uint32())),
      random: new SeededRandom(this.#random.uint32()),
      settings,
      onDamage: (error) => this.#onDamage(error),
      ...(failpoint === undefined ? {} : { failpoint }),
    });
  }

  async #start(number: number): Promise<void> {
    const incarnation: ProcessIncarnation = { alive: true };
    const service = this.#ensemble.connect(this.#marks[number - 1]);
    let loglet: Loglet;
    try {
      loglet = await this.#engine(incarnation, service).open(this.#parameters);
    } catch (error) {
      check(error instanceof QuipuError, "threw", () => String(error));
      check(error.code === "NOQUORUM" || this.#isRefusal(error), "start-refused", () => String(error));
      this.#after(500, () => this.#guard(this.#start(number)));
      return;
    }
    const from = this.#random.chance(2, 3) ? 1 : 1 + this.#random.below(50);
    const observer = this.#checker.observer(`node ${number}, life ${++this.#incarnations}`, from);
    loglet.read(lsn(from), (delivery) => {
      this.#guardNow(() => observer.take(delivery));
    });
    const kill = (): void => {
      incarnation.alive = false;
      void service.close();
      this.#checker.forget(observer);
    };
    this.#up.set(number, { number, incarnation, loglet, observer, kill });
    this.#guard(this.#append(number, loglet, observer, incarnation));
    this.#guard(this.#tails(loglet, incarnation));
  }

  /** Runs one caller of a node, which sends bursts of appends without waiting for their results. */
  async #append(number: number, loglet: Loglet, observer: LogObserver, incarnation: ProcessIncarnation): Promise<void> {
    for (let call = 1; incarnation.alive && !this.#faultsEnd;) {
      const burst = 1 + this.#random.below(this.#random.chance(1, 8) ? 40 : 4);
      for (let i = 0; i < burst; i++) {
        const texts = Array.from({ length: 1 + this.#random.below(3) }, (_, at) => `${observer.name}, ${call}.${at}`);
        call += 1;
        const appending = this.#checker.append(observer, texts, (records) => loglet.append(records));
        this.#guard(appending);
      }
      await this.#pause(this.#random.below(this.#random.chance(1, 4) ? 1000 : 60) * number);
    }
  }

  async #tails(loglet: Loglet, incarnation: ProcessIncarnation): Promise<void> {
    while (incarnation.alive && !this.#faultsEnd) {
      await this.#pause(this.#random.below(200));
      const acknowledged = this.#checker.acknowledgedTo;
      try {
        const tail = await loglet.tail();
        check(
          tail.tail > acknowledged,
          "read-stale",
          () => `a tail of ${tail.tail} after ${acknowledged} was acknowledged`,
        );
        if (tail.sealed) this.#checkSealed(tail.tail);
      } catch (error) {
        if (error instanceof SimulationFailure) throw error;
        check(error instanceof QuipuError, "threw", () => String(error));
        const isExpected = this.#damaged > 0 || this.#hasLost || error.code !== "LOG_CORRUPT";
        check(isExpected, "fatal-without-fault", () => String(error));
      }
    }
  }

  #checkSealed(tail: number): void {
    this.#sealedTail ??= tail;
    check(tail === this.#sealedTail, "seal", () => `a final tail of ${tail}, and one of ${this.#sealedTail}`);
  }

  #outage(): void {
    this.#ensemble.isDown = true;
    this.#after(this.#random.below(this.#random.chance(1, 2) ? 4000 : 400), () => {
      this.#ensemble.isDown = false;
    });
  }

  #crash(): void {
    const number = 1 + this.#random.below(nodes);
    const node = this.#up.get(number);
    if (node === undefined) return;
    this.#crashes += 1;
    this.#up.delete(number);
    node.kill();
    this.#after(this.#random.below(3000), () => this.#guard(this.#start(number)));
  }

  #trim(): void {
    const node = this.#up.get(1 + this.#random.below(nodes));
    // Runs with damage do not trim: a reader may skip trimmed batches, but not damaged ones.
    if (node === undefined || this.#options.damage === true || node.observer.from > 1) return;
    if (node.observer.last === 0) return;
    const upTo = Math.max(1, node.observer.last - this.#random.below(60));
    if (upTo <= node.observer.last) {
      this.#checker.trimming(upTo);
      this.#guard(
        node.loglet.trim(lsn(upTo)).catch((error: unknown) => {
          if (!this.#isRefusal(error)) throw error;
        }),
      );
    }
  }

  #seal(): void {
    const node = this.#up.get(1 + this.#random.below(nodes));
    if (node === undefined) return;
    this.#guard(
      node.loglet.seal().then(
        () => this.#checker.sealed(),
        (error: unknown) =>
          check(
            error instanceof QuipuError && (this.#damaged > 0 || this.#hasLost || error.code !== "LOG_CORRUPT"),
            "seal",
            () => String(error),
          ),
      ),
    );
  }

  /**
   * Fails over so that the lost batches include one that every node knows. A node that has seen none of them cannot
   * notice the loss: it only sees a shorter log than others did.
   */
  #failOver(): void {
    if (this.#faultsEnd) return;
    const known = Math.min(...this.#marks.map(({ newest }) => newest));
    this.#hasLost = [...this.#ensemble.logs.keys()].some((log) => this.#ensemble.failOver(log, known));
    if (this.#hasLost) this.#checker.damaged();
    else this.#after(50, () => this.#failOver());
  }

  #isRefusal(error: unknown): boolean {
    return this.#hasLost && error instanceof QuipuError && error.code === "LOG_CORRUPT";
  }

  /** Checks that every node refuses the log, also after a restart. */
  async #checkRefusals(): Promise<void> {
    const refuses = async (promise: Promise<unknown>, name: string): Promise<void> => {
      const error = await this.#settled(promise, name).then(
        () => undefined,
        (reason: unknown) => reason,
      );
      check(this.#isRefusal(error), "corruption-accepted", () => `${name} after batches were lost: ${String(error)}`);
    };
    for (const { loglet, observer } of this.#up.values()) await refuses(loglet.tail(), `tail of ${observer.name}`);
    for (const [i, marks] of this.#marks.entries()) {
      const engine = this.#engine({ alive: true }, this.#ensemble.connect(marks));
      await refuses(engine.open(this.#parameters), `start of node ${i + 1}`);
    }
  }

  /** Ends all other faults, removes or changes a batch, and starts new readers that begin before it. */
  #damage(): void {
    this.#endFaults();
    for (const [, log] of this.#ensemble.logs) {
      const { nextBatch } = log.head();
      if (nextBatch < 4) continue;
      for (const node of this.#up.values()) node.kill();
      this.#up.clear();
      const number = 1 + this.#random.below(nextBatch - 1);
      const [bytes = new Uint8Array(40)] = log.read(number, nextBatch, 1);
      const changed = bytes.slice();
      changed[this.#random.below(changed.length)] = this.#random.below(256);
      const removed = this.#random.chance(1, 2) || changed.every((byte, i) => byte === bytes[i]);
      log.damage(number, removed ? undefined : changed);
      this.#damaged = number;
      this.#checker.damaged();
      for (let node = 1; node <= nodes; node++) this.#guard(this.#readDamaged(number));
    }
  }

  async #readDamaged(number: number): Promise<void> {
    const loglet = await this.#engine({ alive: true }).open(this.#parameters);
    const observer = this.#checker.observer(`reader of damaged batch ${number}`, 1);
    loglet.read(lsn(1), (delivery) => this.#guardNow(() => observer.take(delivery)));
    await this.#pause(5000);
    check(this.#onDamageCalls > 0, "corruption-accepted", () => `nobody says that batch ${number} is damaged`);
  }

  #onDamageCalls = 0;

  #onDamage(error: QuipuError): void {
    this.#onDamageCalls += 1;
    this.#guardNow(() =>
      check(
        this.#isRefusal(error) || (this.#damaged > 0 && error.message.includes(`batch ${this.#damaged}:`)),
        "fatal-without-fault",
        () => error.message,
      ),
    );
  }

  /** Ends the faults, and checks that every append gets an outcome and that all nodes see the same log. */
  async #heal(): Promise<void> {
    this.#endFaults();
    if (this.#options.damage === true) return;
    await this.#runUntil(() => this.#checker.open === 0, "appends have no outcome");
    if (this.#hasLost) return this.#checkRefusals();
    for (const { loglet, observer } of this.#up.values()) await this.#compare(loglet, observer);
    const fresh = await this.#settled(this.#engine({ alive: true }).open(this.#parameters), "open");
    const observer = this.#checker.observer("last reader", 1);
    fresh.read(lsn(1), (delivery) => observer.take(delivery));
    await this.#compare(fresh, observer);
    this.#checker.check(this.#sealedTail);
  }

  #endFaults(): void {
    this.#faultsEnd = true;
    this.#ensemble.faults = { ...noFaults, delayMsMax: 2 };
    this.#ensemble.isDown = false;
  }

  async #compare(loglet: Loglet, observer: LogObserver): Promise<void> {
    const { tail, sealed } = await this.#settled(loglet.tail(), `tail of ${observer.name}`);
    if (sealed) this.#checkSealed(tail);
    // The observer began beyond the end of the log.
    if (observer.from >= tail) return;
    await this.#runUntil(() => observer.last >= tail - 1, `${observer.name} has not read up to ${tail}`);
    check(observer.last === tail - 1, "record-changed", () => `${observer.name} read ${observer.last}, tail ${tail}`);
  }

  async #settled<Result>(promise: Promise<Result>, name: string): Promise<Result> {
    let isDone = false;
    const done = promise.finally(() => (isDone = true));
    done.catch(() => undefined);
    await this.#runUntil(() => isDone, `${name}: no answer`);
    return done;
  }

  async #runUntil(condition: () => boolean, late: string): Promise<void> {
    const untilMs = this.#clock.monotonicMs() + restMsMax;
    for (;;) {
      await allMicrotasks();
      if (this.#failure !== undefined) throw this.#failure;
      if (condition()) return;
      check(this.#scheduler.step(), "not-live", () => `${late}, and nothing will happen any more`);
      check(this.#clock.monotonicMs() < untilMs, "not-live", () => late);
    }
  }

  #result(): ExternalSimulationResult {
    let batches = 0;
    for (const log of this.#ensemble.logs.values()) batches += log.head().nextBatch - 1;
    const { acknowledged, unknown, refused, positions } = this.#checker;
    const virtualMs = this.#clock.monotonicMs();
    const end = this.#hasLost ? "refused" : "whole";
    return { end, acknowledged, unknown, refused, positions, crashes: this.#crashes, batches, virtualMs };
  }

  #pause(ms: number): Promise<void> {
    return new Promise((resolve) => this.#after(ms, resolve));
  }

  #after(ms: number, action: () => void): void {
    this.#clock.setTimer(ms, () => this.#guardNow(action));
  }

  #every(msMax: number, action: () => void): void {
    this.#after(this.#random.below(msMax), () => {
      if (this.#faultsEnd) return;
      action();
      this.#every(msMax, action);
    });
  }

  #guard(promise: Promise<unknown>): void {
    promise.catch((error: unknown) => (this.#failure ??= asError(error)));
  }

  #guardNow(action: () => void): void {
    try {
      action();
    } catch (error) {
      this.#failure ??= asError(error);
    }
  }
}

function asError(error: unknown): Error {
  return error instanceof Error ? error : new Error(String(error));
}
