/**
 * The registers of a cluster as a replicated state machine: each change is a record of one log, which every node applies.
 * A subclass stores the state, so that the log can be trimmed.
 */
import { lsn, QuipuError, type Random } from "@quipu/core";
import type { LogDelivery, LogGap, Loglet, Register, Subscription } from "@quipu/log";
import {
  applyCommand,
  decodeCommand,
  encodeCommand,
  hasVersions,
  type MetadataState,
  type MetadataWrites,
} from "./registers.ts";
import type { TransactionalStore } from "./transaction.ts";

export interface MetadataLogOptions {
  readonly log: Loglet;
  readonly random: Random;
  /** Called if a record does not decode or the disk fails. The owner must end the process. */
  readonly onFatal: (error: unknown) => void;
}

/** The registers as of one position of the log. */
export type AppliedRegisters = Pick<MetadataState, "position" | "registers">;

/** The maximum number of attempts for a change whose outcome is unknown. */
const attemptsMax = 5;

interface Waiting {
  readonly position: number;
  readonly resolve: () => void;
  readonly reject: (error: QuipuError) => void;
}

/** `get` reads through the log's quorum or datastore; `known` reads this node's copy. */
export abstract class MetadataLog implements TransactionalStore {
  readonly #options: MetadataLogOptions;
  /** The registers as of the last applied record. */
  #registers: Map<string, Register>;
  #applied: number;
  /** The state that callers see. */
  #visible: AppliedRegisters;
  /**
   * The outcomes of this node's commands in flight, by id: true if any copy of the command took effect, undefined if
   * none was applied yet.
   */
  readonly #outcomes: Map<number, boolean | undefined> = new Map();
  #waiting: Waiting[] = [];
  readonly #watchers: Set<() => void> = new Set();
  #subscription: Subscription | undefined;
  protected isClosed = false;

  protected constructor(options: MetadataLogOptions, state: AppliedRegisters) {
    this.#options = options;
    this.#visible = state;
    this.#registers = new Map(state.registers);
    this.#applied = state.position;
  }

  /** Called when records were applied. They become visible when the subclass calls {@link show}. */
  protected abstract onApplied(): void;

  /** Called when the log lacks the next records. Nothing is read until the subclass calls {@link follow} again. */
  protected abstract onGap(gap: LogGap): void;

  async get(key: string): Promise<Register | undefined> {
    await this.#reached();
    return this.known(key);
  }

  known(key: string): Register | undefined {
    return this.#visible.registers.get(key);
  }

  get registers(): ReadonlyMap<string, Register> {
    return this.#visible.registers;
  }

  /** The position of the last record whose effect {@link known} shows. */
  get position(): number {
    return this.#visible.position;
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
    // Fail early: versions only grow, so the command cannot succeed any more. Compare with the visible state, because the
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
    this.isClosed = true;
    this.#subscription?.close();
    const error = new QuipuError("SHUTTING_DOWN", "the metadata store is closed", { outcome: "unknown" });
    for (const { reject } of this.#waiting.splice(0)) reject(error);
    return Promise.resolve();
  }

  /** The position of the last applied record. */
  protected get applied(): number {
    return this.#applied;
  }

  /** Returns a copy of the applied state. */
  protected snapshot(): AppliedRegisters {
    return { position: this.#applied, registers: new Map(this.#registers) };
  }

  /** Continues from a state that another node has computed, unless this node is further. */
  protected skipTo({ position, registers }: AppliedRegisters): void {
    if (position <= this.#applied) return;
    this.#registers = new Map(registers);
    this.#applied = position;
  }

  /** Makes a state visible to callers. */
  protected show(state: AppliedRegisters): void {
    this.#visible = state;
    const reached = this.#waiting.filter(({ position }) => position <= state.position);
    this.#waiting = this.#waiting.filter(({ position }) => position > state.position);
    for (const onChange of this.#watchers) onChange();
    for (const { resolve } of reached) resolve();
  }

  /** Applies the log from the next record on. */
  protected follow(): void {
    this.#subscription = this.#options.log.read(lsn(this.#applied + 1), (delivery) => {
      try {
        this.#onDelivery(delivery);
      } catch (error) {
        this.#options.onFatal(error);
      }
    });
  }

  /** Resolves when everything acknowledged before the call is visible. */
  async #reached(): Promise<void> {
    const { tail } = await this.#options.log.tail();
    await this.#until(tail - 1);
  }

  #until(position: number): Promise<void> {
    if (this.position >= position) return Promise.resolve();
    if (this.isClosed) return Promise.reject(new QuipuError("SHUTTING_DOWN", "the metadata store is closed"));
    return new Promise((resolve, reject) => this.#waiting.push({ position, resolve, reject }));
  }

  #onDelivery(delivery: LogDelivery): void {
    if (delivery.type === "gap") {
      if (delivery.trimmedUpTo <= this.#applied) return;
      this.#subscription?.close();
      return this.onGap(delivery);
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
    this.onApplied();
  }
}
