/**
 * Keeps V8's heap small unless the process is busy (docs/design/ordinary-load.md#memory). V8 doubles the young generation
 * whenever enough objects have survived in total, however long that took, so any steady load would drive it to its limit.
 */
import { constants, type NodeGCPerformanceDetail, PerformanceObserver } from "node:perf_hooks";
import { getHeapSpaceStatistics, setFlagsFromString } from "node:v8";

const mebibyte = 1024 ** 2;
/** A node at full load allocates more than this, even with pipelines and on a share of a core. */
const busyBytesPerSecond = 12 * mebibyte;
/** The rate is measured over this much allocation, so a busy process is noticed within about a second. */
const spanBytes = 16 * mebibyte;
/** Loading the program allocates as fast as full load does. */
const loadingMs = 2_000;
/** A half of the young generation that is smaller than this may always double. */
const smallSemiSpaceBytes = 1.5 * mebibyte;
/** A larger half shows that the process was busy, and has not rested since. V8 shrinks it then. */
const calmSemiSpaceBytesMax = 4 * mebibyte;
/** Waking other threads takes longer than a collection of so small a young generation. */
const calmFlags = ["--heap-growing-percent=30", "--no-parallel-scavenge"];

export class HeapSizing {
  readonly #busyFlags: readonly string[];
  #spanStartMs = 0;
  #allocatedBytes = 0;
  #isBusy = false;

  /** `busyGrowth` is the flag for the growth of the old generation in a busy process. */
  constructor(busyGrowth: string) {
    this.#busyFlags = [busyGrowth, "--parallel-scavenge"];
  }

  /** Notes a collection of the young generation at this age of the process. Returns V8's flags until the next one. */
  afterScavenge(ageMs: number, semiSpaceBytes: number): readonly string[] {
    this.#allocatedBytes += semiSpaceBytes;
    if (this.#allocatedBytes >= spanBytes) {
      const bytesPerSecond = (1000 * this.#allocatedBytes) / (ageMs - this.#spanStartMs);
      this.#isBusy = this.#spanStartMs >= loadingMs && bytesPerSecond >= busyBytesPerSecond;
      this.#spanStartMs = ageMs;
      this.#allocatedBytes = 0;
    }
    const mayGrow = this.#isBusy || (ageMs >= loadingMs && semiSpaceBytes < smallSemiSpaceBytes);
    const isLarge = this.#isBusy || semiSpaceBytes > calmSemiSpaceBytesMax;
    return [`--semi-space-growth-factor=${mayGrow ? 2 : 1}`, ...(isLarge ? this.#busyFlags : calmFlags)];
  }
}

/** Does nothing unless bin/quipu has started the process. Its flags are the limits for a busy process. */
export function sizeHeapByLoad(): void {
  const busyGrowth = process.execArgv.find((flag) => flag.startsWith("--heap-growing-percent="));
  if (busyGrowth === undefined) return;
  const sizing = new HeapSizing(busyGrowth);
  let flags = "";
  const update = (ageMs: number, semiSpaceBytes: number): void => {
    flags = sizing.afterScavenge(ageMs, semiSpaceBytes).join(" ");
    setFlagsFromString(flags);
  };
  update(0, 0);
  // The start of a thread resets the growth factor.
  process.on("worker", (worker) => worker.once("online", () => setFlagsFromString(flags)));
  new PerformanceObserver((list) => {
    const young = getHeapSpaceStatistics().find((space) => space.space_name === "new_space");
    if (young === undefined) return;
    for (const entry of list.getEntries()) {
      const { kind } = (entry as { readonly detail?: unknown }).detail as NodeGCPerformanceDetail;
      if (kind !== constants.NODE_PERFORMANCE_GC_MINOR) continue;
      update(entry.startTime, young.space_used_size + young.space_available_size);
    }
  }).observe({ entryTypes: ["gc"] });
}
