/**
 * The model of a coordination service as a log backend: one shared state, and a handle for each node. Requests take
 * time, are lost on the way there or back, or are executed long after their sender gave up. The clock and the
 * randomness are arguments.
 */
import { type Clock, invariant, type Lsn, QuipuError, type Random } from "@quipu/core";
import {
  type BlobStore,
  type ExternalLog,
  type ExternalFailpoint,
  type ExternalService,
  isMetadataLog,
  KnownBatch,
  type LogAppend,
  type LogHead,
  LogRewound,
  type ServiceSite,
  type Mark,
  type MarkStore,
  memoryMetadataStore,
  type MetadataStore,
  type Register,
} from "@quipu/log";
import { ModelLog } from "./model-log.ts";

/** The faults of the model service. Chances are per 1000 requests. */
export interface ModelServiceFaults {
  /** The longest one-way delay. */
  readonly delayMsMax: number;
  /** The time after which a request without an answer fails. */
  readonly timeoutMs: number;
  readonly requestsLost: number;
  readonly answersLost: number;
  /** The chance that a request is executed after its timeout, up to `lateMsMax` later. */
  readonly requestsLate: number;
  readonly lateMsMax: number;
  readonly hintsMissed: number;
  /** The chance that the hint after an append has a batch number that may be too high. */
  readonly hintsWrong: number;
  /** The chance that a read returns no batches beyond the head that the handle has seen. */
  readonly readsOld: number;
}

export const noFaults: ModelServiceFaults = {
  delayMsMax: 0,
  timeoutMs: 1000,
  requestsLost: 0,
  answersLost: 0,
  requestsLate: 0,
  lateMsMax: 0,
  hintsMissed: 0,
  hintsWrong: 0,
  readsOld: 0,
};

export interface ModelServiceOptions {
  readonly clock: Clock;
  readonly random: Random;
  readonly faults?: Partial<ModelServiceFaults>;
  readonly valueBytesMax?: number;
  /** The capacity of all logs together. Appends beyond it fail with LOG_FULL, except those of the metadata. */
  readonly bytesMax?: number;
  /** The room that it reports without `bytesMax`. Nothing is refused for it. */
  readonly room?: ExternalService["room"];
  /** Called when a log has got a batch. */
  readonly onBatch?: (log: string, batch: Uint8Array) => void;
  /** Called when a log was trimmed or removed, or a blob was removed. */
  readonly onRemoval?: () => void;
  /** Called when a register has changed. */
  readonly onRegister?: (key: string, version: number, value: Uint8Array) => void;
  readonly failpoint?: ExternalFailpoint;
  /**
   * True if the service is like PostgreSQL: one server, and standbys that may be behind when one is promoted. See
   * {@link ModelEnsemble.failOver}.
   */
  readonly hasStandby?: boolean;
  /** True if one request can append to several logs. Without `hasStandby`, it is like PostgreSQL with a synchronous one. */
  readonly sharesAppends?: boolean;
}

/** The process at the other end of a connection. */
export interface ModelClient {
  /** Answers and hints come on this clock, so they wait while the process is paused. */
  readonly clock: Pick<Clock, "setTimer">;
  /** True while no request of this process reaches the service. */
  readonly isCutOff: () => boolean;
}

/** The state of the model service, shared by all nodes. */
export class ModelEnsemble {
  readonly options: ModelServiceOptions;
  readonly logs: Map<string, ModelLog> = new Map();
  readonly blobs: Map<string, Uint8Array> = new Map();
  readonly #registers = new Map<string, Register>();
  readonly registers: MetadataStore = memoryMetadataStore(this.#registers);
  faults: ModelServiceFaults;
  /** True during an outage: no request reaches the service. */
  isDown = false;
  /** True while the service refuses all appends for lack of space. */
  isFull = false;
  /** The number of failovers. A request that was sent before a failover is not executed after it. */
  takeovers = 0;
  /** A test changes it to turn the service into a copy of itself. */
  fingerprint = "original";
  /** A copy has the address of its original, unless a test changes it. */
  site: ServiceSite = { addresses: ["model:1"] };

  constructor(options: ModelServiceOptions) {
    this.options = options;
    this.faults = { ...noFaults, ...options.faults };
  }

  /**
   * Returns a handle for one node. Closing it models the node's death: requests in flight are executed, but their
   * promises never settle.
   */
  connect(marks?: MarkStore, client?: ModelClient): ExternalService {
    return new ModelService(this, marks, client ?? { clock: this.options.clock, isCutOff: () => false });
  }

  /**
   * Loses the primary, and promotes a standby that lacks batch `number` of the log and all later ones. Returns false if
   * no standby is that far behind.
   */
  failOver(name: string, number: number): boolean {
    const isBehind = this.log(name).failOver(number, this.options.random);
    if (isBehind) this.takeovers += 1;
    return isBehind;
  }

  /** Returns a copy of this moment. With another fingerprint it is like a loaded dump, and otherwise like a snapshot. */
  copy(fingerprint: string = this.fingerprint): ModelEnsemble {
    const copy = new ModelEnsemble(this.options);
    copy.replaceBy(this);
    copy.fingerprint = fingerprint;
    return copy;
  }

  /** Puts a copy of another service's data in the place of this one's. Clients stay connected. */
  replaceBy(other: ModelEnsemble): void {
    for (const part of [this.logs, this.blobs, this.#registers]) part.clear();
    for (const [name, log] of other.logs) this.logs.set(name, log.copy());
    for (const [name, bytes] of other.blobs) this.blobs.set(name, bytes);
    for (const [key, register] of other.#registers) this.#registers.set(key, register);
    this.takeovers += 1;
  }

  log(name: string): ModelLog {
    const log = this.logs.get(name);
    if (log === undefined) throw new QuipuError("LOG_CORRUPT", `model: there is no log ${name}`);
    return log;
  }

  /** The size of all logs together. */
  get usedBytes(): number {
    let bytes = 0;
    for (const log of this.logs.values()) bytes += log.bytes;
    return bytes;
  }

  append({ name, at, batch, tail }: Omit<LogAppend, "log">): LogHead | undefined {
    const head = this.log(name).append(at, batch, tail);
    if (head !== undefined) this.options.onBatch?.(name, batch);
    return head;
  }

  checkSpace(log: string, more: number): void {
    const isOverLimit = !isMetadataLog(log) && this.usedBytes + more > (this.options.bytesMax ?? Infinity);
    if (this.isFull || isOverLimit) throw new QuipuError("LOG_FULL", "model: no space");
  }
}

class ModelService implements ExternalService {
  readonly engine = "model";
  readonly description = "model";
  readonly valueBytesMax: number;
  readonly registers: MetadataStore;
  readonly blobs: BlobStore;
  readonly ensemble: ModelEnsemble;
  /** The marks that the node keeps on its own disk. */
  readonly marks: MarkStore | undefined;
  readonly client: ModelClient;
  isClosed = false;

  constructor(ensemble: ModelEnsemble, marks: MarkStore | undefined, client: ModelClient) {
    this.client = client;
    this.ensemble = ensemble;
    this.marks = marks;
    this.valueBytesMax = ensemble.options.valueBytesMax ?? 1024 * 1024;
    this.registers = {
      get: (key) => this.call("read", () => ensemble.registers.get(key)),
      compareAndSet: (key, version, value) =>
        this.call("write", async () => {
          const isSet = await ensemble.registers.compareAndSet(key, version, value);
          if (isSet) ensemble.options.onRegister?.(key, version + 1, value);
          return isSet;
        }),
    };
    this.blobs = {
      put: (name, bytes) => this.call("write", () => void ensemble.blobs.set(name, bytes.slice())),
      get: (name) => this.call("read", () => ensemble.blobs.get(name)),
      remove: (name) => this.remove(() => void ensemble.blobs.delete(name)),
      list: (prefix) =>
        this.call("read", () => [...ensemble.blobs.keys()].filter((name) => name.startsWith(prefix)).sort()),
    };
  }

  get room(): ExternalService["room"] {
    const { bytesMax, room } = this.ensemble.options;
    return bytesMax === undefined ? room : { usedBytes: this.ensemble.usedBytes, bytesMax };
  }

  fingerprint(): Promise<string> {
    return this.call("read", () => this.ensemble.fingerprint);
  }

  site(): Promise<ServiceSite> {
    return Promise.resolve(this.ensemble.site);
  }

  get appendAll(): ExternalService["appendAll"] {
    return this.ensemble.options.sharesAppends === true ? (appends) => this.#appendAll(appends) : undefined;
  }

  async #appendAll(appends: readonly LogAppend[]): Promise<readonly (LogHead | undefined)[]> {
    const { ensemble } = this;
    const heads = await this.call("write", () => {
      for (const { name, batch } of appends) ensemble.checkSpace(name, batch.length);
      // As in PostgreSQL, a missing log only fails its condition.
      return appends.map((append) => (ensemble.logs.has(append.name) ? ensemble.append(append) : undefined));
    });
    for (const [at, { log, batch }] of appends.entries()) if (heads[at] !== undefined) log.learn?.(heads[at], batch);
    return heads;
  }

  get isReplicated(): boolean {
    return this.ensemble.options.sharesAppends === true && !this.hasChains;
  }

  get hasChains(): boolean {
    return this.ensemble.options.hasStandby === true;
  }

  listLogs(): Promise<readonly string[]> {
    return this.call("read", () => [...this.ensemble.logs.keys()].sort());
  }

  createLog(log: string): Promise<void> {
    const { logs, options } = this.ensemble;
    return this.call("write", () => {
      const { failpoint, hasStandby = false } = options;
      if (!logs.has(log)) logs.set(log, new ModelLog({ describe: `model, log ${log}`, failpoint, hasStandby }));
    });
  }

  async openLog(log: string): Promise<ExternalLog> {
    await this.call("read", () => this.ensemble.log(log));
    return new ModelHandle(this, log);
  }

  removeLog(log: string): Promise<void> {
    return this.remove(() => void this.ensemble.logs.delete(log));
  }

  /** Sends a request that removes data. */
  remove(effect: () => void): Promise<void> {
    return this.call("write", () => {
      effect();
      this.ensemble.options.onRemoval?.();
    });
  }

  close(): Promise<void> {
    this.isClosed = true;
    return Promise.resolve();
  }

  /** Sends one request, with random delays and faults. */
  call<Result>(kind: "read" | "write", effect: () => Result | Promise<Result>): Promise<Result> {
    const { ensemble } = this;
    const { clock, random } = ensemble.options;
    const { delayMsMax, timeoutMs, requestsLost, answersLost, requestsLate, lateMsMax } = ensemble.faults;
    const delay = (): number => random.below(delayMsMax + 1);
    const draw = random.below(1000);
    const { takeovers } = ensemble;
    return new Promise((resolve, reject) => {
      const after = (ms: number, action: () => void): void => void clock.setTimer(ms, action);
      const settleAfter = (ms: number, action: () => void): void =>
        void this.client.clock.setTimer(ms, () => {
          if (!this.isClosed) action();
        });
      const noAnswer = (): void =>
        settleAfter(timeoutMs, () =>
          reject(new QuipuError(kind === "read" ? "NOQUORUM" : "LOG_APPEND_UNKNOWN", "model: no answer")),
        );
      const carryOut = (answer: boolean): void => {
        if (ensemble.takeovers !== takeovers) {
          if (answer) noAnswer();
          return;
        }
        new Promise<Result>((done) => done(effect())).then(
          (result) => answer && settleAfter(delay(), () => resolve(result)),
          (error: unknown) => answer && settleAfter(delay(), () => reject(error as Error)),
        );
      };
      if (this.isClosed) return;
      after(delay(), () => {
        if (ensemble.isDown || this.client.isCutOff()) {
          // The request is refused, or gets no answer.
          if (random.chance(1, 2)) settleAfter(0, () => reject(new QuipuError("NOQUORUM", "model: refused")));
          else noAnswer();
        } else if (draw < requestsLost) noAnswer();
        else if (draw < requestsLost + answersLost) {
          carryOut(false);
          noAnswer();
        } else if (draw < requestsLost + answersLost + requestsLate) {
          noAnswer();
          after(timeoutMs + random.below(lateMsMax + 1), () => carryOut(false));
        } else carryOut(true);
      });
    });
  }
}

class ModelHandle implements ExternalLog {
  readonly #service: ModelService;
  readonly #name: string;
  /**
   * The newest batch that this node knows. Set only with standbys: other services do not lose what they acknowledged.
   */
  readonly #known: KnownBatch | undefined;
  /** The highest `nextBatch` that this handle has returned. */
  #seen = 1;

  constructor(service: ModelService, name: string) {
    this.#service = service;
    this.#name = name;
    const { hasStandby, failpoint } = service.ensemble.options;
    this.#known = hasStandby === true ? new KnownBatch(name, service.marks, failpoint) : undefined;
  }

  async head(): Promise<LogHead> {
    const known = this.#known?.newest;
    const { head, chain } = await this.#service.call("read", () => ({
      head: this.#log.head(),
      chain: known && this.#log.chain(known.number),
    }));
    if (known !== undefined && this.#known?.isLost(known, chain, head.firstBatch) === true) throw this.#lost(known);
    return this.#shown(head);
  }

  async append(at: LogHead, batch: Uint8Array, tail: Lsn): Promise<LogHead | undefined> {
    invariant(batch.length <= this.#service.valueBytesMax, `a batch of ${batch.length} bytes`);
    const head = await this.#service.call("write", () => {
      this.#service.ensemble.checkSpace(this.#name, batch.length);
      return this.#service.ensemble.append({ name: this.#name, at, batch, tail });
    });
    return head === undefined ? undefined : this.#shown(head);
  }

  async read(from: number, bytesMax: number): Promise<readonly Uint8Array[]> {
    const seen = this.#seen;
    const known = this.#known?.newest;
    const { options, faults } = this.#service.ensemble;
    const { batches, chain, last } = await this.#service.call("read", () => {
      const below = options.random.below(1000) < faults.readsOld ? seen : Infinity;
      const batches = this.#log.read(from, below, bytesMax);
      const number = from + batches.length - 1;
      return {
        batches,
        chain: known && this.#log.chain(known.number),
        last: { number, chain: this.#log.chain(number) ?? "" },
      };
    });
    if (known !== undefined && this.#known?.isLost(known, chain, Infinity) === true) throw this.#lost(known);
    if (batches.length > 0) this.#known?.learn(last);
    return batches;
  }

  learn(head: LogHead): void {
    // A peer has the head from the service, so reads cover it too.
    this.#shown(head);
  }

  seal(): Promise<void> {
    return this.#service.call("write", () => this.#log.seal());
  }

  trim(firstBatch: number, trimmedUpTo: Lsn): Promise<void> {
    return this.#service.remove(() => this.#log.trim(firstBatch, trimmedUpTo));
  }

  watch(onHint: (nextBatch?: number) => void): { readonly close: () => void } {
    const [{ random }, { clock }] = [this.#service.ensemble.options, this.#service.client];
    const log = this.#log;
    const watcher = (nextBatch: number): void => {
      const { delayMsMax, hintsMissed, hintsWrong } = this.#service.ensemble.faults;
      if (random.below(1000) < hintsMissed) return;
      const isWrong = random.below(1000) < hintsWrong;
      const shown = isWrong ? nextBatch + random.below(5) : random.chance(1, 4) ? undefined : nextBatch;
      clock.setTimer(random.below(delayMsMax + 1), () => {
        if (log.watchers.has(watcher) && !this.#service.isClosed) onHint(shown);
      });
    };
    log.watchers.add(watcher);
    return { close: () => void log.watchers.delete(watcher) };
  }

  get #log(): ModelLog {
    return this.#service.ensemble.log(this.#name);
  }

  #shown(head: LogHead): LogHead {
    this.#seen = Math.max(this.#seen, head.nextBatch);
    this.#known?.learn({ number: head.nextBatch - 1, chain: head.token });
    return head;
  }

  #lost({ number }: Mark): QuipuError {
    return new LogRewound(`model: the service lost batch ${number} of log ${this.#name}`);
  }
}
