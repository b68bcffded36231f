/**
 * A process' connection to the cluster in a datastore: its root, its metadata and its topology. A node enters the cluster
 * through it, and a restore fills it (docs/design/datastore.md).
 */
import { type Clock, QuipuError, type Random, sleep } from "@quipu/core";
import {
  externalEngine,
  type ExternalEngineOptions,
  type ExternalService,
  type Loglet,
  type ExternalEngine,
} from "@quipu/log";
import { BlobCheckpoints, type ControllerMonitor, isForOperator, isTemporary } from "@quipu/shard";
import { metadataShard } from "../metadata/cluster-metadata.ts";
import { liveShards } from "../topology/state.ts";
import { Topology } from "../topology/topology.ts";
import { DatastoreMetadata, type DatastoreMetadataOptions } from "./datastore-metadata.ts";
import type { OneWriterOptions } from "./forwarding-loglet.ts";
import { OneWriter } from "./one-writer.ts";
import { metadataLogOf, prefixOf, type Root } from "./root.ts";

export interface DatastoreOptions extends Pick<DatastoreMetadataOptions, "onAwaitingRepair"> {
  /** The owner closes it after the node has stopped. */
  readonly service: ExternalService;
  readonly clock: Clock;
  readonly random: Random;
  readonly monitor?: ControllerMonitor | undefined;
  /** Returns true when the process is stopping, which ends all waiting. */
  readonly isStopped: () => boolean;
  /** Returns true once the node runs. It then waits while the datastore refuses its login, where a start would fail. */
  readonly isRunning?: () => boolean;
  /** Called before each retry while the datastore is unreachable or full. */
  readonly onWaiting: (cause: QuipuError) => void;
  readonly onFatal: (error: unknown) => void;
  readonly engine?: Pick<
    ExternalEngineOptions,
    "settings" | "onDamage" | "onRefusal" | "onRewind" | "marks" | "failpoint"
  >;
}

/** The share of a datastore's limit at which the data stops growing. The rest is for the log and for the next upload. */
export const datastoreShareMax = 0.65;
/** The pause before retrying a datastore that does not answer. */
const retryMs = 500;
/** Nodes pass their batches on to each other, so polls are only the fallback. */
const pollMs = 1_000;

export class Datastore {
  readonly root: Root;
  readonly service: ExternalService;
  /** The engine of all logs. Chains name it like the service. */
  readonly engine: ExternalEngine;
  readonly metadata: DatastoreMetadata;
  readonly topology: Topology;
  readonly #options: DatastoreOptions;
  readonly #metadataLog: Loglet;
  #isClosed = false;

  private constructor(
    options: DatastoreOptions,
    root: Root,
    engine: ExternalEngine,
    log: Loglet,
    metadata: DatastoreMetadata,
  ) {
    this.#options = options;
    this.root = root;
    this.service = options.service;
    this.engine = engine;
    this.#metadataLog = log;
    this.metadata = metadata;
    this.topology = new Topology(metadata, "datastore", options.monitor);
  }

  /** Waits as long as the datastore does not answer. Rejects with SHUTTING_DOWN if the process is stopped first. */
  static async open(options: DatastoreOptions, root: Root): Promise<Datastore> {
    const { service, clock, random } = options;
    const settings = { pollMs, ...options.engine?.settings };
    const engine = externalEngine({ service, clock, random, ...options.engine, settings });
    const patiently = <Result>(action: () => Promise<Result>): Promise<Result> => untilAnswered(options, action);
    const log = await patiently(() => engine.open(metadataParameters(root)));
    try {
      const metadata = await DatastoreMetadata.open({
        ...options,
        log,
        prefix: prefixOf(root),
        untilAnswered: patiently,
      });
      return new Datastore(options, root, engine, log, metadata);
    } catch (error) {
      await log.close();
      throw error;
    }
  }

  /** Makes the nodes pass changes of the metadata on to each other. Every node still writes its own. */
  shareMetadata(link: OneWriterOptions["link"]): void {
    const { clock, random } = this.#options;
    const writer = new OneWriter({ shard: metadataShard, link, clock, random, leader: () => undefined });
    writer.add(this.#metadataLog, metadataParameters(this.root));
  }

  /** Returns a new handle on the blobs of a shard's checkpoints. */
  checkpointsOf(shard: number): BlobCheckpoints {
    const { blobs, valueBytesMax } = this.service;
    const prefix = `${prefixOf(this.root)}shard/${shard}/`;
    return new BlobCheckpoints({ blobs, valueBytesMax, prefix, clock: this.#options.clock });
  }

  /** Rejects with LOG_CORRUPT if shards have logs, but the metadata has no shards. A node would create empty ones. */
  async requireMetadata(): Promise<void> {
    if (this.topology.map !== undefined) return;
    const logs = await this.service.listLogs();
    await this.topology.sync();
    if (this.topology.state.map !== undefined || logs.length <= 1) return;
    const what = `${this.service.description} contains shard logs, but its metadata log lists no shards`;
    throw new QuipuError("LOG_CORRUPT", `${what}: were its batches deleted?`);
  }

  /**
   * True if the cluster needs the log with these parameters. A log is removed once it has left its chain, so a node whose
   * metadata is behind may find one missing. Waits like {@link untilAnswered}.
   */
  async needsLog(parameters: string): Promise<boolean> {
    if (parameters === metadataParameters(this.root)) return true;
    await this.untilAnswered(() => this.topology.sync());
    const { state } = this.topology;
    return liveShards(state).some((shard) =>
      state.chainOf(shard)?.segments.some((each) => each.parameters === parameters),
    );
  }

  /** True if an adoption has begun, so that the metadata can never change again. */
  async isSealed(): Promise<boolean> {
    return (await this.#metadataLog.tail()).sealed;
  }

  /** Seals all logs, so that no node can change anything ever again. */
  async seal(): Promise<void> {
    await this.#metadataLog.seal();
    await this.topology.sync();
    for (const shard of liveShards(this.topology.state)) {
      const last = this.topology.state.chainOf(shard)?.segments.at(-1);
      const log = last && (await this.engine.open(last.parameters));
      try {
        await log?.seal();
      } finally {
        await log?.close();
      }
    }
  }

  /** Retries while the datastore is unreachable or full. Rejects with SHUTTING_DOWN if the process is stopped first. */
  untilAnswered<Result>(action: () => Promise<Result>): Promise<Result> {
    return untilAnswered({ ...this.#options, isStopped: () => this.#isClosed || this.#options.isStopped() }, action);
  }

  /** True if the service has a size limit, and {@link datastoreShareMax} of it is used. */
  get isNearlyFull(): boolean {
    const { room } = this.service;
    return room !== undefined && room.usedBytes >= datastoreShareMax * room.bytesMax;
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await this.metadata.close();
    await this.#metadataLog.close();
  }
}

function metadataParameters(root: Root): string {
  return JSON.stringify({ log: metadataLogOf(root) });
}

/** Like {@link Datastore.untilAnswered}. */
export async function untilAnswered<Result>(
  { clock, isStopped, isRunning, onWaiting }: Pick<DatastoreOptions, "clock" | "isStopped" | "isRunning" | "onWaiting">,
  action: () => Promise<Result>,
): Promise<Result> {
  for (;;) {
    if (isStopped()) throw new QuipuError("SHUTTING_DOWN", "the node is stopping");
    try {
      return await action();
    } catch (error) {
      const mayPass = isTemporary(error) || (isForOperator(error) && isRunning?.() === true);
      if (!(error instanceof QuipuError) || !mayPass) throw error;
      onWaiting(error);
    }
    await sleep(clock, retryMs);
  }
}
