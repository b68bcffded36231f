/**
 * Gives files to machines that replay a log outside a node: in a restore, or on a standby. Their retained entries stay on
 * disk, as those of a replica do. Their manifests have numbers that no shard has, and are worthless after a crash.
 */
import { type Clock, invariant } from "@quipu/core";
import type { CounterMachine, EntryCursor } from "@quipu/state";
import type { Pins, StateStore } from "../files/state-store.ts";
import { type Checkpoint, filesOf, type Manifest, type StoredLogStart } from "../format/manifest.ts";
import type { StateFile } from "../format/state-file.ts";
import { Compactor } from "./compactor.ts";
import { loadCheckpoint, readRetained } from "./load.ts";
import { horizonOf, pausesOf, retainedFilesOf, writeCheckpoint } from "./write.ts";

interface Scratch {
  readonly number: number;
  readonly compactor: Compactor;
  /** The machine's files, until it has a manifest. */
  readonly pins: Pins;
}

/** The usual size of a retained entry. */
const entryBytes = 64;

export class Workspace {
  readonly #store: StateStore;
  readonly #clock: Clock;
  readonly #scratches = new Map<CounterMachine, Scratch>();

  constructor(store: StateStore, clock: Clock) {
    this.#store = store;
    this.#clock = clock;
  }

  /** Copies the files of a checkpoint, and loads it into a new machine. Rejects with STORE_CORRUPT. */
  async load(
    machine: CounterMachine,
    checkpoint: Checkpoint,
    chunksOf: (file: StateFile) => AsyncIterable<Uint8Array>,
  ): Promise<void> {
    const store = this.#store;
    this.add(machine);
    const { number, pins } = this.#scratchOf(machine);
    await store.import(filesOf(checkpoint), chunksOf, pins);
    await loadCheckpoint(store, checkpoint, machine);
    await store.update(number, () => checkpoint);
    pins.release();
  }

  /** Adds the child of a split. Call it as soon as the split is complete. */
  add(machine: CounterMachine): void {
    const [store, clock, shard] = [this.#store, this.#clock, this.#store.newScratchNumber()];
    // A compaction that fails loses nothing. If its cause lasts, a checkpoint or a lookup reports it.
    const ignore = (): void => undefined;
    const compactor = new Compactor({
      store,
      shard,
      machine,
      clock,
      isHeld: () => false,
      onDamage: ignore,
      onFailure: ignore,
    });
    this.#scratches.set(machine, {
      number: shard,
      compactor,
      pins: store.pin(retainedFilesOf(machine).map(({ file }) => file)),
    });
  }

  /** Moves retained entries to disk if many are in memory. Call it regularly, between records. */
  async maintain(machine: CounterMachine): Promise<void> {
    if (machine.retained.dirtyCount * entryBytes < this.#store.settings.runBytes) return;
    const { number, compactor, pins } = this.#scratchOf(machine);
    const horizon = horizonOf(machine);
    await writeCheckpoint(this.#store, number, machine, {
      pause: pausesOf(this.#clock, () => ({ sliceMs: 1, pauseMs: 0 })),
    });
    pins.release();
    compactor.stored(horizon);
    compactor.poll();
  }

  /** Stores the machine's present state. Resolves to a function that loads it into `copy`, a new machine, once. */
  async keep(machine: CounterMachine, copy: CounterMachine): Promise<() => Promise<void>> {
    this.add(copy);
    const [store, from, to] = [this.#store, this.#scratchOf(machine).number, this.#scratchOf(copy)];
    await writeCheckpoint(store, from, machine);
    const manifest = await store.pinManifest(from, to.pins);
    await store.update(to.number, () => manifest);
    return () => loadCheckpoint(store, manifest, copy);
  }

  /** Visits the newest version of each retained entry of the machine, which must not change meanwhile. */
  async readRetained(
    machine: CounterMachine,
    visit: (entry: EntryCursor) => void,
    between: () => Promise<void>,
  ): Promise<void> {
    const { number, compactor } = this.#scratchOf(machine);
    await compactor.stop();
    if (machine.retained.dirtyCount > 0) await writeCheckpoint(this.#store, number, machine);
    await readRetained(this.#store, machine, visit, between);
  }

  /** Durably makes the machine's state that of `shard` in the store, and drops the machine. */
  async saveAs(machine: CounterMachine, shard: number, logStart: StoredLogStart | undefined): Promise<void> {
    const { number, compactor } = this.#scratchOf(machine);
    await compactor.stop();
    await writeCheckpoint(this.#store, number, machine, { logStart });
    const manifest = (await this.#store.manifest(number)) as Manifest;
    await this.#store.update(shard, () => manifest);
    await this.drop(machine);
  }

  /** Deletes the files that only this machine needs. */
  async drop(machine: CounterMachine): Promise<void> {
    const { number, compactor, pins } = this.#scratchOf(machine);
    this.#scratches.delete(machine);
    await compactor.stop();
    pins.release();
    await this.#store.remove(number);
  }

  /** Drops all machines, as far as the disk allows. Never rejects. */
  async close(): Promise<void> {
    await Promise.allSettled([...this.#scratches.keys()].map((machine) => this.drop(machine)));
  }

  #scratchOf(machine: CounterMachine): Scratch {
    const scratch = this.#scratches.get(machine);
    invariant(scratch !== undefined, "the machine is not in this workspace");
    return scratch;
  }
}
