/** Draws the faults of the disk before each operation, at the rates of the swarm. */
import type { Random } from "@quipu/core";
import type { DiskFault, DiskOperation } from "./disk.ts";
import { sectorBytes } from "./file-content.ts";

/** The chances of faults per 10,000 operations of each kind; 0 turns a fault off. */
export interface FaultRates {
  readonly ioLatencyUsMax: number;
  readonly shortWrites: number;
  readonly writeErrors: number;
  readonly diskFull: number;
  readonly syncErrors: number;
  readonly slowIo: number;
  /** The chance that the power fails during an operation of the disk. */
  readonly crashAtEffect: number;
  /** The chance that a rename in the state store fails and changes nothing. */
  readonly storeErrors: number;
}

export interface FaultOptions {
  readonly random: Random;
  readonly swarm: FaultRates;
  /** False during healing, and whenever else no fault may be injected. */
  readonly faulty: () => boolean;
  readonly met: (fault: string) => void;
  /**
   * Cuts the power: at once ("before"), or when the current event is over and the effect has reached the cache
   * ("after").
   */
  readonly crash: (when: "before" | "after") => void;
}

/** The longest stall of a slow operation, as on an overloaded or dying disk. */
const stallUsMax = 2_000_000;
const perTenThousand = 10_000;
/** Part of the name of the files that grow. All others are preallocated and cannot get ENOSPC. */
const growingFile = "unfinished";

export class Faults {
  readonly #options: FaultOptions;
  /** True once an operation has failed in this incarnation. The process is then expected to end with a fatal error. */
  failed = false;
  /** True once the disk was full in this incarnation. A first start may then fail. */
  full = false;

  constructor(options: FaultOptions) {
    this.#options = options;
  }

  /** The fault rule for {@link SimulatedDisk}. */
  onDisk(operation: DiskOperation): DiskFault | undefined {
    const { random, swarm, faulty, met } = this.#options;
    if (!faulty()) return undefined;
    this.#maybeCrash(operation.type);
    const draw = random.below(perTenThousand);
    if (operation.type === "write") return this.#onWrite(draw, operation);
    const isStoreRename = operation.type === "rename" && operation.path.startsWith("store/");
    if (operation.type === "sync" ? draw < swarm.syncErrors : isStoreRename && draw < swarm.storeErrors) {
      met(`EIO on ${operation.type}`);
      this.failed = true;
      return { type: "error", code: "EIO" };
    }
    return undefined;
  }

  latencyUs(): number {
    const { random, swarm, faulty, met } = this.#options;
    const latencyUs = random.below(swarm.ioLatencyUsMax);
    if (!faulty() || random.below(perTenThousand) >= swarm.slowIo) return latencyUs;
    met("slow I/O");
    return latencyUs + random.below(stallUsMax);
  }

  #onWrite(draw: number, { path, length }: DiskOperation): DiskFault | undefined {
    const { random, swarm, met } = this.#options;
    const allocates = path.includes(growingFile);
    if (draw < swarm.writeErrors) {
      met("EIO on write");
      this.failed = true;
      return { type: "error", code: "EIO" };
    }
    if (allocates && draw < swarm.writeErrors + swarm.diskFull) {
      met("ENOSPC on write");
      this.full = true;
      return { type: "error", code: "ENOSPC" };
    }
    if (draw < swarm.writeErrors + swarm.diskFull + swarm.shortWrites && length > unitOf(length)) {
      met("short write");
      const unit = unitOf(length);
      return { type: "shortWrite", bytes: unit * (1 + random.below(length / unit - 1)) };
    }
    return undefined;
  }

  #maybeCrash(at: string): void {
    const { random, swarm, met, crash } = this.#options;
    if (random.below(perTenThousand) >= swarm.crashAtEffect) return;
    met(`crash at ${at}`);
    crash(random.chance(1, 2) ? "before" : "after");
  }
}

/**
 * Returns the granularity of a short write. A kernel copies into its cache page by page, so a short write of whole
 * sectors ends on a sector boundary. Otherwise it would tear a sector, which could not be told from damage.
 */
function unitOf(length: number): number {
  return length % sectorBytes === 0 ? sectorBytes : 1;
}
