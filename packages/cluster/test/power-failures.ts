/**
 * Helpers for tests of power failures: a cluster whose logs are trimmed at once, and a node whose power fails when the
 * test says so.
 */
import { type Clock, sleep } from "@quipu/core";
import type { ConsensusGroup } from "@quipu/log";
import type { TestCluster, TestHost } from "@quipu/simulator/testing";
import { CounterMachine } from "@quipu/state";
import { loadMachine, StateStore } from "@quipu/store";
import { expect } from "vitest";

/**
 * The log keeps nothing for followers that lag, snapshots have many chunks, and checkpoints happen when the test says
 * so.
 */
export const settings = {
  raft: { followerPinBytesMax: 0 },
  snapshots: { chunkBytes: 128, windowChunks: 4, chunkTimeoutMs: 100, peerTimeoutMs: 1_000, idleMs: 1_500 },
  checkpoints: { intervalMs: 10_000_000 },
};

export const allFine = (cluster: TestCluster): void => {
  for (const { fatal } of cluster.hosts) expect(fatal).toEqual([]);
};

export const addMany = async (cluster: TestCluster, number: number, count: number): Promise<void> => {
  for (let i = 0; i < count; i++) await cluster.add(number, `key ${i}`);
};

/** Waits until everything that a majority has in its state stores is trimmed from all logs. */
export const trimAll = async (cluster: TestCluster, numbers: readonly number[]): Promise<void> => {
  for (const number of numbers) await cluster.host(number).up.checkpoint();
  await cluster.run(2_500);
};

const storeMs = 20;

/** The power of a node: fails before the disk operation that the test chooses. */
export class Power {
  readonly #clock: Pick<Clock, "setTimer">;
  readonly #host: TestHost;
  readonly #keeps: "all" | "none";
  isOn = true;
  #left: number;

  constructor(cluster: TestCluster, number: number, keeps: "all" | "none", operations: number) {
    this.#clock = cluster.clock;
    this.#host = cluster.host(number);
    this.#keeps = keeps;
    this.#left = operations;
  }

  /** Starts to count operations. */
  watch(): void {
    this.#host.disk.fault = () => {
      this.#operation();
      return undefined;
    };
  }

  /** Returns a store that is slower than the log, so that code that forgets to wait for it does not succeed by luck. */
  slowStore(): StateStore {
    const store = new StateStore(this.#host.disk);
    const update = store.update.bind(store);
    store.update = (...change) => sleep(this.#clock, storeMs).then(() => update(...change));
    return store;
  }

  off(): void {
    if (!this.isOn) return;
    this.isOn = false;
    const host = this.#host;
    host.disk = host.disk.crash(this.#keeps);
    host.onFrame = undefined;
    host.node = undefined;
  }

  #operation(): void {
    if (--this.#left < 0) this.off();
  }
}

/** Resolves to the position of the state that the next start would find. */
export const storedPosition = async (cluster: TestCluster, number: number): Promise<number> => {
  const machine = new CounterMachine();
  await loadMachine(new StateStore(cluster.host(number).disk.clone()), 0, machine);
  return machine.appliedLsn;
};

/** Restarts node 3. Resolves to the start of its log when it serves. */
export async function startAgain(cluster: TestCluster): Promise<number> {
  let found: number | undefined;
  const observeGroup = (group: number, raft: ConsensusGroup): void => {
    if (group > 1) found ??= raft.inspect().start.index;
  };
  void cluster.start(3, false, { observeGroup });
  await cluster.until(() => cluster.host(3).node?.isServing === true);
  return found ?? Number.NaN;
}
