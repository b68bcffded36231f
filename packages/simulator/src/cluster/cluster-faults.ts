/** Faults of one host's disk and store: those of a single node, plus misdirected writes. */
import type { DiskFault, DiskOperation } from "../disk.ts";
import { Faults, type FaultOptions } from "../faults.ts";

export interface ClusterFaultOptions extends FaultOptions {
  readonly misdirectedWrites: number;
  /**
   * True if this disk can be damaged without a majority losing acknowledged data. `damaged` is called when it happens.
   */
  readonly mayDamage: () => boolean;
  readonly damaged: () => void;
}

/**
 * The alignment of frames in the write-ahead log. A misdirected write lands on such a boundary before its real
 * position.
 */
const landingBytes = 4096;
const perTenThousand = 10_000;

export class ClusterFaults extends Faults {
  readonly #options: ClusterFaultOptions;

  constructor(options: ClusterFaultOptions) {
    super(options);
    this.#options = options;
  }

  override onDisk(operation: DiskOperation): DiskFault | undefined {
    const fault = super.onDisk(operation);
    const { random, misdirectedWrites, faulty, mayDamage, damaged, met } = this.#options;
    const { type, position, path } = operation;
    if (fault !== undefined || type !== "write" || misdirectedWrites === 0 || !faulty()) return fault;
    if (random.below(perTenThousand) >= misdirectedWrites) return undefined;
    // Only over existing data: a single disk cannot notice a lost write to an empty place.
    if (path.includes("unfinished") || position < 2 * landingBytes || !mayDamage()) return undefined;
    const index = Math.floor(position / landingBytes) - 1;
    met("misdirected write");
    damaged();
    return { type: "misdirectedWrite", position: landingBytes * (1 + random.below(index)) };
  }
}
