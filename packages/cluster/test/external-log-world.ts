/**
 * External-log nodes on a model service, in real turns of the event loop. Time advances only from one timer to the
 * next.
 */
import { type Int64, type QuipuError, sleep, SeededRandom } from "@quipu/core";
import { externalEngine, memoryMetadataStore, type MetadataStore } from "@quipu/log";
import type { Caller } from "@quipu/shard";
import { text } from "@quipu/shard/testing";
import { ModelEnsemble, SimulatedDisk } from "@quipu/simulator";
import { RunningClock } from "@quipu/simulator/testing";
import type { OutcomeValue } from "@quipu/state";
import { StateStore } from "@quipu/store";
import { ClusterNode, type ClusterNodeSettings } from "../src/mod.ts";

export class ExternalLogDisk {
  metadata: MetadataStore = memoryMetadataStore();
  readonly files: SimulatedDisk;
  store: StateStore;

  constructor(seed: number) {
    this.files = new SimulatedDisk({ random: new SeededRandom(seed), complete: queueMicrotask });
    this.store = new StateStore(this.files);
  }
}

export class ExternalLogWorld {
  readonly clock = new RunningClock();
  readonly cluster: ModelEnsemble;
  readonly fatal: unknown[] = [];
  readonly waiting: string[] = [];
  readonly nodes: ClusterNode[] = [];
  settings: ClusterNodeSettings = {
    checkpoints: { intervalMs: 200 },
    publisher: { logRecordsMin: 20, checkIntervalMs: 100 },
  };
  #seed = 1;

  /** `bytesMax` is the maximum size of the log that the service accepts. */
  constructor(bytesMax: number = Number.POSITIVE_INFINITY) {
    this.cluster = new ModelEnsemble({ clock: this.clock, random: this.#random(), bytesMax });
  }

  disk(): ExternalLogDisk {
    return new ExternalLogDisk(this.#seed++);
  }

  make(disk: ExternalLogDisk): ClusterNode {
    const { clock, cluster } = this;
    const random = this.#random();
    const service = cluster.connect();
    const node = new ClusterNode({
      backend: { engine: "model", prefix: "/quipu", service, metadata: disk.metadata },
      engines: {
        model: externalEngine({ service, clock, random }),
        other: externalEngine({ service: cluster.connect(), clock, random }),
      },
      store: disk.store,
      clock,
      random,
      settings: this.settings,
      onWaiting: ({ message }) => this.waiting.push(message),
      onFatal: (error) => this.fatal.push(error),
    });
    this.nodes.push(node);
    return node;
  }

  async start(disk: ExternalLogDisk): Promise<ClusterNode> {
    const node = this.make(disk);
    await node.start();
    return node;
  }

  async stop(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.stop()));
  }

  async until(what: string, isSo: () => boolean): Promise<void> {
    const deadlineMs = performance.now() + 20_000;
    while (!isSo()) {
      if (performance.now() > deadlineMs) throw new Error(`waited in vain for ${what}`);
      await sleep(this.clock, 5);
    }
  }

  #random(): SeededRandom {
    return new SeededRandom(this.#seed++);
  }
}

class Once implements Caller {
  readonly reply: Promise<Int64 | OutcomeValue | QuipuError>;
  #resolve: (reply: Int64 | OutcomeValue | QuipuError) => void = () => undefined;

  constructor() {
    this.reply = new Promise((resolve) => (this.#resolve = resolve));
  }

  deliverInteger(_tag: number, value: Int64): void {
    this.#resolve(value);
  }

  deliver(_tag: number, outcome: OutcomeValue): void {
    this.#resolve(outcome);
  }

  fail(_tag: number, error: QuipuError): void {
    this.#resolve(error);
  }

  localReply(): void {
    // Of connections only.
  }

  flush(): void {
    // Every reply is taken at once.
  }
}

/** The new value, or the error. */
export function add(node: ClusterNode, key: string): Promise<unknown> {
  const caller = new Once();
  const bytes = text(key);
  node.openShard?.handler.submit(caller, 0, { type: "add", database: 0, bytes, start: 0, end: bytes.length, delta: 1 });
  return caller.reply;
}

/** The present value, linearizable, or the error. */
export function read(node: ClusterNode, key: string): Promise<unknown> {
  const caller = new Once();
  node.openShard?.handler.submit(caller, 0, { type: "read", operation: { type: "get", database: 0, key: text(key) } });
  return caller.reply;
}
