/**
 * What a core needs to start, the door that refuses requests until it is ready, and a promise for the code that opens the node.
 */
import { lsn, QuipuError } from "@quipu/core";
import type { TornTail } from "@quipu/log";
import type { NodePorts } from "@quipu/platform/ports/node-ports";
import type { Closers } from "@quipu/platform/process/closers";
import type { Log } from "@quipu/platform/process/log";
import { formatCount } from "@quipu/platform/terminal/table";
import { type RequestHandler, type ReplicaLimits, StableHandler, type WriteGate, type WriteTimes } from "@quipu/shard";
import { CounterMachine } from "@quipu/state";
import type { EngineName } from "../config/engine-names.ts";
import type { Configuration } from "../config/settings.ts";
import type { DirectoryWatch } from "../data-directory/directory-watch.ts";

/** What a core needs of the settings that all nodes of its cluster share. */
export interface RuntimeSettings {
  /** Names of those in which this node differs from its cluster. */
  readonly differing: readonly string[];
  /** The cluster has an archive, or this node does not know yet: it learns that only when its state is loaded. */
  readonly mayArchive: boolean;
  readonly etcd: { readonly quotaBytes: number; readonly compactAfterMs: number };
  /** What this node tells a cluster that it wants to join. */
  readonly forJoining: string;
  /** Of a node that wants to join. Throws INVALID_ARGUMENT if it lacks a secret, and OVERLOADED if this node cannot know yet. */
  requireFitting(joining: string): void;
}

export interface CoreOptions {
  readonly configuration: Configuration;
  readonly log: Log;
  readonly ports: NodePorts;
  readonly onFatal: (error: unknown) => void;
  readonly closers: Closers;
  /** To be started with the data directory. */
  readonly watch: DirectoryWatch;
  /** Closed while another cluster has taken over from this one. */
  readonly gate?: WriteGate;
  /** Absent inside an application. */
  readonly settings?: RuntimeSettings;
  /** Takes the times of writes, for metrics. */
  readonly writeTimes?: WriteTimes;
}

/**
 * How long to wait for more commands if clients send one after another (`ReplicaLimits`). On ZooKeeper a cluster counts 1.7 times as fast with it
 * (docs/benchmarks.md); a log on our own nodes is too quick to be worth the wait.
 */
export const gatherMsMax = 5;
const gatherOnServices: Readonly<Partial<Record<EngineName, number>>> = {
  etcd: gatherMsMax,
  zookeeper: gatherMsMax,
  postgresql: gatherMsMax,
};

/** Of the replicas of a node that shares its logs with others. */
export function sharedLimitsOf(configuration: Pick<Configuration, "trustClock">): Partial<ReplicaLimits> {
  return { gatherMsMax: gatherOnServices, ...clockLimitsOf(configuration) };
}

export function clockLimitsOf({ trustClock }: Pick<Configuration, "trustClock">): Partial<ReplicaLimits> {
  return trustClock ? { clockProbationMs: 0 } : {};
}

/** What a node waits for while its state is read from the disk, millions of counters for some seconds. */
export function loadingText(entries: number): string {
  return `its state: ${formatCount(entries)} entries are loaded`;
}

export function warnOfTornTail(log: Log, torn: TornTail): void {
  const what = "the log ended in a frame that was being written when the process or the machine stopped; it is dropped";
  log.warn(
    { ...torn },
    `${what}. Nothing in it had been acknowledged, unless the disk has lost a write that it had confirmed`,
  );
}

export class RuntimeStart {
  readonly handler: StableHandler<RequestHandler>;
  readonly serving: Promise<void>;
  /** For people; undefined: for nothing. */
  waitingFor: string | undefined;
  #hasServed = false;
  #onHandler: (handler: RequestHandler) => void = () => undefined;
  #served: () => void = () => undefined;
  #failed: (error: unknown) => void = () => undefined;

  constructor(waitingFor: string) {
    this.waitingFor = waitingFor;
    const empty = new CounterMachine({});
    this.handler = new StableHandler<RequestHandler>(
      () => empty,
      () => lsn(0),
      () => this.refusal(),
    );
    this.serving = new Promise((resolve, reject) => {
      this.#served = resolve;
      this.#failed = reject;
    });
    // Whoever opens the node awaits it; a start that fails before is told by itself.
    this.serving.catch(() => undefined);
  }

  refusal(): QuipuError {
    return new QuipuError("NOT_READY", `this node is not ready: it waits for ${this.waitingFor ?? "its state"}`);
  }

  get hasServed(): boolean {
    return this.#hasServed;
  }

  /** From here on `handler` is what is asked. */
  serve(handler: RequestHandler | undefined): void {
    this.#hasServed = true;
    this.handler.target = handler;
    this.waitingFor = undefined;
    if (handler !== undefined) this.#onHandler(handler);
    this.#served();
  }

  /** Calls `onHandler` with what is asked now, and again when that changes. */
  onHandler(onHandler: (handler: RequestHandler) => void): void {
    this.#onHandler = onHandler;
    if (this.handler.target !== undefined) onHandler(this.handler.target);
  }

  /** After it served, a failure is the node's own affair, which it reports as fatal. */
  fail(error: unknown): void {
    this.#failed(error);
  }
}
