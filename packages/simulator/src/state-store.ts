/** The real state store on a simulated disk, with files so small that a short run compacts many of them. */
import { type Clock, type Disk, invariant, type Random, sleep } from "@quipu/core";
import { StateStore, type StoreFailpoint, retainedFilesOf } from "@quipu/store";
import type { CounterMachine } from "@quipu/state";
import { runJob } from "@quipu/store/jobs";
import type { Effect } from "./effects.ts";

export interface WatchedStoreOptions {
  readonly random: Random;
  readonly failpoint?: StoreFailpoint | undefined;
  /** True if damage should be found within a run. */
  readonly scrubsOften?: boolean;
  /** The clock of a server. Its lookups may be slow, and must never block its event loop. */
  readonly server?: Pick<Clock, "setTimer">;
  readonly count?: (effect: Effect) => void;
}

/** The first byte of the keys of ended holds. */
const holdPrefix = "H".charCodeAt(0);

/** Each process draws its own sizes, so replicas have different files for the same state. */
export class WatchedStore extends StateStore {
  readonly #count: WatchedStoreOptions["count"];
  /** Resolves when a lookup may begin. Undefined outside a server. */
  readonly #delay: (() => Promise<void> | undefined) | undefined;
  readonly #watched = new WeakSet<object>();
  #updates = 0;

  constructor(disk: Disk, { random, failpoint, count, scrubsOften, server }: WatchedStoreOptions) {
    const pick = (...values: readonly number[]): number => values[random.below(values.length)] as number;
    const settings = {
      blockBytes: pick(64, 512, 4096),
      runBytes: pick(4096, 1 << 20, 1 << 20),
      compactionWidth: pick(2, 3, 4),
      smallFileBytes: pick(512, 1 << 20),
      ...(scrubsOften === true ? { scrubIntervalMsMin: pick(1_000, 4_000) } : {}),
    };
    super(disk, {
      ...{ settings, failpoint },
      runJob: async (job, signal) => {
        const file = await runJob(disk, job, signal);
        if (job.type === "write" && !(job.from instanceof Uint8Array)) {
          count?.(job.retained === undefined ? "state files compacted" : "retained files compacted");
        }
        return file;
      },
    });
    this.#count = count;
    const delayMsMax = pick(0, 2, 40);
    this.#delay = server && (() => (delayMsMax === 0 ? undefined : sleep(server, random.below(delayMsMax))));
    const countRepair = this.scrubber.countRepair.bind(this.scrubber);
    this.scrubber.countRepair = () => {
      count?.("damaged file repaired");
      countRepair();
    };
  }

  /** True while a manifest is being replaced, or files are being compacted. */
  get isWriting(): boolean {
    return this.#updates + this.compactions > 0;
  }

  override update(...change: Parameters<StateStore["update"]>): Promise<void> {
    this.#updates++;
    return super.update(...change).finally(() => this.#updates--);
  }

  override async openRetained(
    ...files: Parameters<StateStore["openRetained"]>
  ): ReturnType<StateStore["openRetained"]> {
    const opened = await super.openRetained(...files);
    for (const open of opened.filter((each) => !this.#watched.has(each))) {
      this.#watched.add(open);
      const close = open.close.bind(open);
      open.close = (replacement) => {
        if (replacement !== undefined && open.damage !== undefined) this.#count?.("damaged file repaired");
        return close(replacement);
      };
      const find = open.find.bind(open);
      open.find = async (key) => {
        try {
          await this.#delay?.();
          const entry = await find(key);
          if (entry !== undefined)
            this.#count?.(key[0] === holdPrefix ? "ended hold found on disk" : "retry found on disk");
          return entry;
        } catch (error) {
          if (this.failpoint === "damaged-block-counts-as-absent") return undefined;
          throw error;
        }
      };
      if (this.#delay === undefined) continue;
      open.findNow = () => {
        invariant(false, `a server has read ${open.file.name} on its event loop`);
      };
    }
    return opened;
  }
}

const stores = new WeakMap<Disk, StateStore>();

/** For tests: returns the state store on a disk, always the same object. A crash gives a new disk, and so a new store. */
export function storeOn(disk: Disk): StateStore {
  const store = stores.get(disk) ?? new StateStore(disk);
  stores.set(disk, store);
  return store;
}

/** Files from before a split must be written again in the end. Until then, the usage of users is an estimate. */
export function hasUnsplitFiles(machine: CounterMachine | undefined): boolean {
  return machine !== undefined && retainedFilesOf(machine).some(({ file }) => (file.index?.epoch ?? 0) < machine.epoch);
}
