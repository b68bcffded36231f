/**
 * The metadata store of a cluster: registers that every member replicates through a small consensus group of their own.
 * They cannot be on a virtual log, because virtual logs keep their chains here.
 *
 * After each change, the registers are written to this node's metadata file, and only then become visible. So a node
 * never forgets a value that it has acted on, and the group's log stays short. A member that lacks trimmed records gets
 * the whole state, which is small, in one message.
 */
import { crc32 } from "node:zlib";
import type { MemberId } from "@quipu/consensus";
import { type Clock, lsn, QuipuError, type Random, sleep } from "@quipu/core";
import type { LogDelivery, Loglet, MetadataStore, Register, Subscription } from "@quipu/log";
import type { SnapshotChunk, SnapshotRequest } from "@quipu/protocol";
import type { ControllerMonitor, ShardLink } from "@quipu/shard";
import {
  applyCommand,
  decodeCommand,
  decodeState,
  emptyState,
  encodeCommand,
  encodeState,
  hasVersions,
  type MetadataState,
  type MetadataWrites,
} from "./registers.ts";
import type { TransactionalStore } from "./transaction.ts";

export interface ClusterMetadataOptions {
  /** The log of the metadata group. */
  readonly log: Loglet;
  /** This node's own metadata file. */
  readonly file: MetadataStore;
  /** The key under which the file holds the registers. Each member id of this node has its own key. */
  readonly key: string;
  readonly link: Pick<ShardLink, "send" | "handle">;
  readonly clock: Pick<Clock, "setTimer">;
  readonly random: Random;
  /** Gets the failures of writes to a full disk. */
  readonly monitor?: ControllerMonitor | undefined;
  /** Called if a record does not decode or the disk fails. The owner must end the process. */
  readonly onFatal: (error: unknown) => void;
}

/** The pseudo shard number under which the registers are sent in snapshot messages. */
export const metadataShard = 0xffff_ffff;

/** The maximum number of attempts for a change whose outcome is unknown. */
const attemptsMax = 5;
/** The pause before retrying a write to a full disk. */
const retryMs = 500;

interface Waiting {
  readonly position: number;
  readonly resolve: () => void;
  readonly reject: (error: QuipuError) => void;
}

/** The registers that all nodes of a cluster share. `get` reads through a quorum; `known` reads this node's copy. */
export class ClusterMetadata implements TransactionalStore {
  readonly #options: ClusterMetadataOptions;
  /** The registers as of the last applied record. */
  #registers: Map<string, Register>;
  #applied: number;
  /** The state that is in the file. Only this state is visible to callers. */
  #stored: MetadataState;
  #fileVersion: number;
  #isStoring = false;
  /** True while a full disk keeps this node from storing a change, and so from seeing it or any later one. */
  isStalled: boolean = false;
  /**
   * The outcomes of this node's commands in flight, by id: true if any copy of the command took effect, undefined if
   * none was applied yet.
   */
  readonly #outcomes: Map<number, boolean | undefined> = new Map();
  #waiting: Waiting[] = [];
  readonly #watchers: Set<() => void> = new Set();
  /** The id of the state transfer that this node is waiting for, if any. */
  #transfer: number | undefined;
  #subscription: Subscription | undefined;
  #isClosed = false;

  private constructor(options: ClusterMetadataOptions, state: MetadataState, fileVersion: number) {
    this.#options = options;
    this.#stored = state;
    this.#registers = new Map(state.registers);
    this.#applied = state.position;
    this.#fileVersion = fileVersion;
  }

  /**
   * Opens the store from the node's file, without a quorum. Rejects with LOG_CORRUPT if the stored state does not
   * decode.
   */
  static async open(options: ClusterMetadataOptions): Promise<ClusterMetadata> {
    const { file, key, log } = options;
    const found = await file.get(key);
    const state = found === undefined ? emptyState : decodeState(`the register ${key}`, found.value);
    const metadata = new ClusterMetadata(options, state, found?.version ?? 0);
    // Complete the installation of a state if a crash came between the writes to the file and to the log.
    if (state.logStart.length > 0) await log.replication?.installed(state.logStart);
    metadata.#start();
    return metadata;
  }

  async get(key: string): Promise<Register | undefined> {
    await this.#reached();
    return this.#stored.registers.get(key);
  }

  known(key: string): Register | undefined {
    return this.#stored.registers.get(key);
  }

  get registers(): ReadonlyMap<string, Register> {
    return this.#stored.registers;
  }

  /** The position of the last record whose effect {@link known} shows. */
  get position(): number {
    return this.#stored.position;
  }

  watch(onChange: () => void): Subscription {
    this.#watchers.add(onChange);
    return { close: () => void this.#watchers.delete(onChange) };
  }

  compareAndSet(key: string, expectedVersion: number, value: Uint8Array): Promise<boolean> {
    return this.commit({ versions: new Map([[key, expectedVersion]]), values: new Map([[key, value]]) });
  }

  /** Rejects with LOG_APPEND_UNKNOWN if the outcome stays unknown; a later read shows it. */
  async commit(writes: MetadataWrites): Promise<boolean> {
    const { log, random } = this.#options;
    // Fail early: versions only grow, so the command cannot succeed any more. Compare with the stored state, because the
    // caller acts on the failure and the node must not forget its cause.
    if (!hasVersions(this.registers, writes.versions)) return false;
    const id = random.uint32() * 0x1_0000 + random.below(0x1_0000);
    const record = encodeCommand({ id, ...writes });
    this.#outcomes.set(id, undefined);
    try {
      for (let attempt = 1; ; attempt++) {
        try {
          const { last } = await log.append([record]);
          await this.#until(last);
        } catch (error) {
          if (!(error instanceof QuipuError) || error.outcome === "definite" || attempt >= attemptsMax) throw error;
          await this.#reached();
        }
        const outcome = this.#outcomes.get(id);
        if (outcome === true) return true;
        // If an earlier copy had been applied, it would have failed for the same reason as this one.
        if (outcome === false) return false;
      }
    } finally {
      this.#outcomes.delete(id);
    }
  }

  close(): Promise<void> {
    this.#isClosed = true;
    this.#subscription?.close();
    const error = new QuipuError("SHUTTING_DOWN", "the metadata store is closed", { outcome: "unknown" });
    for (const { reject } of this.#waiting.splice(0)) reject(error);
    return Promise.resolve();
  }

  #start(): void {
    const { log, link } = this.#options;
    link.handle("snapshotRequest", (from, message) => this.#onRequest(from, message));
    link.handle("snapshotChunk", (_from, message) => this.#onState(message));
    log.replication?.onSnapshotNeeded((source, atLeast) => this.#fetch(source as MemberId, atLeast));
    this.#subscription = log.read(lsn(this.#applied + 1), (delivery) => {
      try {
        this.#onDelivery(delivery);
      } catch (error) {
        this.#options.onFatal(error);
      }
    });
  }

  /** Resolves when everything acknowledged before the call is applied and stored in the file. */
  async #reached(): Promise<void> {
    const { tail } = await this.#options.log.tail();
    await this.#until(tail - 1);
  }

  #until(position: number): Promise<void> {
    if (this.#stored.position >= position) return Promise.resolve();
    if (this.#isClosed) return Promise.reject(new QuipuError("SHUTTING_DOWN", "the metadata store is closed"));
    return new Promise((resolve, reject) => this.#waiting.push({ position, resolve, reject }));
  }

  #onDelivery(delivery: LogDelivery): void {
    if (delivery.type === "gap") {
      if (delivery.trimmedUpTo <= this.#applied) return;
      const what = `the metadata log begins after ${delivery.trimmedUpTo}, but the registers are at ${this.#applied}`;
      throw new QuipuError("LOG_CORRUPT", `${what}: was ${this.#options.key} removed?`);
    }
    delivery.records.forEach((record, i) => {
      const position = delivery.first + i;
      if (position <= this.#applied) return;
      const command = decodeCommand(position, record);
      const isDone = applyCommand(this.#registers, command);
      this.#applied = position;
      if (this.#outcomes.has(command.id) && this.#outcomes.get(command.id) !== true) {
        this.#outcomes.set(command.id, isDone);
      }
    });
    void this.#storeApplied();
  }

  /** Writes the applied state to the file. Records that are applied meanwhile go into the next write. */
  async #storeApplied(): Promise<void> {
    if (this.#isStoring) return;
    this.#isStoring = true;
    const { log } = this.#options;
    while (this.#stored.position < this.#applied && !this.#isClosed) {
      const position = lsn(this.#applied);
      const logStart = log.replication?.startAt(position) ?? new Uint8Array();
      if (!(await this.#store({ position, logStart, registers: new Map(this.#registers) }))) break;
      await log.trim(position);
    }
    this.#isStoring = false;
  }

  /**
   * Writes a state to the file and makes it visible. Resolves to false if the disk fails permanently or the store is
   * closed.
   */
  async #store(state: MetadataState): Promise<boolean> {
    const { file, key, onFatal } = this.#options;
    for (;;) {
      try {
        if (!(await file.compareAndSet(key, this.#fileVersion, encodeState(state)))) {
          throw new QuipuError("DATA_DIRECTORY_IN_USE", `another process changed the register ${key}`);
        }
        break;
      } catch (error) {
        if (this.#isClosed) return false;
        if (!(error instanceof QuipuError && error.code === "DISK_FULL")) {
          onFatal(error);
          return false;
        }
        this.isStalled = true;
        this.#options.monitor?.healthOf("metadata file").failed(error.message, 0);
        await sleep(this.#options.clock, retryMs);
      }
    }
    this.isStalled = false;
    this.#fileVersion += 1;
    this.#show(state);
    return true;
  }

  #show(state: MetadataState): void {
    this.#stored = state;
    const reached = this.#waiting.filter(({ position }) => position <= state.position);
    this.#waiting = this.#waiting.filter(({ position }) => position > state.position);
    for (const onChange of this.#watchers) onChange();
    for (const { resolve } of reached) resolve();
  }

  // Transfer of the whole state to members that lack a part of the log

  #fetch(source: MemberId, atLeast: number): void {
    const { link, random } = this.#options;
    // Requests and replies may be lost, so the request is repeated each time the group asks for a snapshot.
    this.#transfer ??= random.uint32();
    const nothing = { position: 0, totalBytes: 0, checksum: 0, offset: 0 };
    link.send(source, { type: "snapshotRequest", shard: metadataShard, transfer: this.#transfer, atLeast, ...nothing });
  }

  #onRequest(from: MemberId, { transfer, atLeast }: SnapshotRequest): void {
    const { log, link } = this.#options;
    const { position, registers } = this.#stored;
    const logStart = log.replication?.startAt(lsn(position));
    if (position < atLeast || logStart === undefined) {
      link.send(from, { type: "snapshotRefused", shard: metadataShard, transfer, reason: "unavailable" });
      return;
    }
    const data = encodeState({ position, logStart, registers });
    const whole = { totalBytes: data.length, checksum: crc32(data), offset: 0, data };
    link.send(from, { type: "snapshotChunk", shard: metadataShard, transfer, position, logStart, ...whole });
  }

  #onState({ transfer, data, checksum }: SnapshotChunk): void {
    if (transfer !== this.#transfer || crc32(data) !== checksum || this.#isStoring) return;
    let state: MetadataState;
    try {
      state = decodeState("the registers of another member", data);
    } catch {
      return; // The state will be requested again.
    }
    if (state.position <= this.#applied) return;
    this.#transfer = undefined;
    void this.#install(state);
  }

  /**
   * Installs a received state in the file first, then in the log. In the other order, a crash in between would leave a
   * log that begins above the registers.
   */
  async #install(state: MetadataState): Promise<void> {
    this.#isStoring = true;
    const isStored = await this.#store(state);
    this.#isStoring = false;
    if (!isStored) return;
    if (state.position > this.#applied) {
      this.#registers = new Map(state.registers);
      this.#applied = state.position;
    }
    await this.#options.log.replication?.installed(state.logStart).catch((error: unknown) => {
      if (!this.#isClosed) this.#options.onFatal(error);
    });
    void this.#storeApplied();
  }
}
