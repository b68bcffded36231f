/**
 * The start of a node's runtime: its options, a handler that refuses requests until the node is ready, and a promise
 * that resolves at that point.
 */
import { machineMemoryBytes } from "@quipu/platform/process/machine";
import { type ExposurePort, notReady, type SharedSettingsPort } from "@quipu/cluster";
import { Listeners, lsn, QuipuError } from "@quipu/core";
import type { TornTail } from "@quipu/log";
import type { DirectoryWatch } from "@quipu/platform/data-directory/directory-watch";
import type { NodePorts } from "@quipu/platform/ports/node-ports";
import type { Closers } from "@quipu/platform/process/closers";
import type { Log } from "@quipu/platform/process/log";
import { formatCount } from "@quipu/platform/terminal/table";
import {
  type ControllerMonitor,
  type RequestHandler,
  type DecisionListener,
  StableHandler,
  type WriteGate,
  type WriteTimes,
} from "@quipu/shard";
import { CounterMachine } from "@quipu/state";
import type { Configuration } from "../config/settings.ts";

/** The runtime's access to the settings that all nodes of a cluster share. */
export interface RuntimeSettings extends SharedSettingsPort {
  /** True if the cluster has an archive, or if that is still unknown because the node's state is not loaded yet. */
  readonly mayArchive: boolean;
  readonly etcd: { readonly quotaBytes: number; readonly compactAfterMs: number | undefined };
}

export interface RuntimeOptions {
  readonly configuration: Configuration;
  readonly log: Log;
  readonly ports: NodePorts;
  readonly onFatal: (error: unknown) => void;
  readonly closers: Closers;
  /** The watch over the data directory. The runtime starts it once the directory is open. */
  readonly watch: DirectoryWatch;
  /** Refuses changes after this cluster's standby was promoted, or this node was removed. */
  readonly gate?: WriteGate;
  /** True if this process ran a node before, which its cluster has evicted. */
  readonly wasEvicted?: boolean | undefined;
  /** If set, a clock that is ahead of the data by no more than this is trusted at once. */
  readonly clockTrustedAheadMs?: number | undefined;
  /** Absent if the node is embedded in an application. */
  readonly settings?: RuntimeSettings;
  /** Set by a standby for the node that it becomes. */
  readonly exposure?: ExposurePort;
  /** Records the durations of writes, for metrics. */
  readonly writeTimes?: WriteTimes;
  /** Gets each decision that this node gives a client. */
  readonly onDecision?: DecisionListener | undefined;
  /** Gets the failures of the background work. */
  readonly monitor?: ControllerMonitor | undefined;
}

/** Describes the wait while the state is loaded from disk, which takes seconds for millions of counters. */
export function loadingText(entries: number): string {
  return `its state: ${formatCount(entries)} entries loaded`;
}

export function warnOfTornTail(log: Log, torn: TornTail): void {
  const what =
    "discarded an incomplete frame at the end of the log, which was being written when the process or machine stopped";
  log.warn(
    { ...torn },
    `${what}. Nothing in it had been acknowledged, unless the disk lost a write that it had confirmed`,
  );
}

/**
 * Tracks the start of a runtime. `handler` refuses requests, and `serving` is pending, until {@link serve} is called.
 */
export class RuntimeStart {
  readonly handler: StableHandler<RequestHandler>;
  readonly serving: Promise<void>;
  /** A readable description of what the node is waiting for. Undefined if it is not waiting. */
  waitingFor: string | undefined;
  #hasServed = false;
  readonly #handlerListeners = new Listeners<RequestHandler>();
  #served: () => void = () => undefined;
  #failed: (error: unknown) => void = () => undefined;

  constructor(waitingFor: string) {
    this.waitingFor = waitingFor;
    this.handler = this.#newHandler();
    this.serving = new Promise((resolve, reject) => {
      this.#served = resolve;
      this.#failed = reject;
    });
    // The code that opens the node awaits this promise. A failure before then must not count as an unhandled rejection.
    this.serving.catch(() => undefined);
  }

  refusal(): QuipuError {
    return notReady(this.waitingFor);
  }

  get hasServed(): boolean {
    return this.#hasServed;
  }

  /** Directs all further requests to `handler`, and resolves `serving`. */
  serve(handler: RequestHandler | undefined): void {
    this.#hasServed = true;
    this.handler.target = handler;
    this.waitingFor = undefined;
    if (handler !== undefined) this.#handlerListeners.notify(handler);
    this.#served();
  }

  /** Returns a second stable handler, whose target `derive` makes of each target of the first. */
  derived(derive: (handler: RequestHandler) => RequestHandler): RequestHandler {
    const derived = this.#newHandler();
    this.#handlerListeners.add((handler) => (derived.target = derive(handler)));
    if (this.handler.target !== undefined) derived.target = derive(this.handler.target);
    return derived;
  }

  #newHandler(): StableHandler<RequestHandler> {
    const empty = new CounterMachine({});
    return new StableHandler<RequestHandler>(
      () => empty,
      () => lsn(0),
      () => this.refusal(),
    );
  }

  /** Fails the start. It has no effect once the node has served: the node then reports failures as fatal itself. */
  fail(error: unknown): void {
    this.#failed(error);
  }
}

/** Returns the memory that the node may use, in bytes. */
export function memoryBytesOf({ memoryMebibytes = Infinity }: Configuration): number {
  return Math.min(machineMemoryBytes(), memoryMebibytes * 1024 ** 2);
}
