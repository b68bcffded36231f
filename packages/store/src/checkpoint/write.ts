/**
 * Writes one checkpoint: files with what has changed, and then the manifest that names them.
 *
 * The changes are frozen in one step, and copied to a buffer in slices between which the machine keeps working. A job
 * sorts and writes that buffer. A hot counter is written once for each checkpoint.
 */
import { ByteWriter, type Clock, QuipuError, sleep } from "@quipu/core";
import type { CounterMachine, FrozenChanges } from "@quipu/state";
import type { OpenRetainedFile } from "../files/retained-file.ts";
import type { Pins, StateStore } from "../files/state-store.ts";
import type { Horizon } from "../format/jobs.ts";
import { entriesIn, type Manifest, type StoredLogStart } from "../format/manifest.ts";
import { intervalOf, type StateFile } from "../format/state-file.ts";

export interface WriteOptions {
  /** The log start for the machine's present position. */
  readonly logStart?: StoredLogStart | undefined;
  /** See {@link Manifest.children}. */
  readonly children?: readonly number[];
  /** Called after about every 20 µs of work. Returns a promise if it is time to let other work run. */
  readonly pause?: () => Promise<void> | undefined;
  /** If it is aborted, the checkpoint rejects with its reason, and does not become durable. */
  readonly signal?: AbortSignal;
}

const entriesPerStep = 64;

/**
 * Returns a {@link WriteOptions.pause} that ends a slice after `sliceMs` of work. The next one begins when the event loop
 * has read its input, or after `pauseMs` if that is not 0.
 */
export function pausesOf(
  clock: Clock,
  pace: () => { readonly sliceMs: number; readonly pauseMs: number },
  onSlice?: (tookMs: number) => void,
): () => Promise<void> | undefined {
  let startMs: number | undefined;
  return () => {
    if (startMs === undefined) {
      startMs = clock.monotonicMs();
      // A slice also ends when the work waits for something else.
      clock.endOfTurn(() => (startMs = undefined));
    }
    const tookMs = clock.monotonicMs() - startMs;
    const { sliceMs, pauseMs } = pace();
    if (tookMs < sliceMs) return undefined;
    onSlice?.(tookMs);
    return pauseMs > 0 ? sleep(clock, pauseMs) : new Promise((resolve) => clock.endOfTurn(resolve));
  };
}

/** Returns the machine's files of retained entries. Only a store sets them. */
export function retainedFilesOf(machine: CounterMachine): readonly OpenRetainedFile[] {
  return machine.retained.files as readonly OpenRetainedFile[];
}

export function horizonOf({ retained, epoch, storedSlots }: CounterMachine): Horizon {
  return { nowMs: retained.nowMs, epoch, slots: storedSlots?.ranges };
}

/**
 * Stores the state that the machine has at the moment of the call. It is durable when the promise resolves. If it
 * rejects, the next checkpoint writes the same changes again. A machine has one checkpoint in progress at most.
 */
export async function writeCheckpoint(
  store: StateStore,
  shard: number,
  machine: CounterMachine,
  options: WriteOptions = {},
): Promise<void> {
  const { logStart, children, pause, signal } = options;
  const frozen = machine.freezeChanges();
  const [stateHash, horizon, pins] = [machine.stateHash(), horizonOf(machine), store.pin()];
  const inMemory = frozen.memtables.reduce((sum, { size }) => sum + size, 0);
  const older = retainedFilesOf(machine).map(({ file }) => file);
  const interval = { after: intervalOf(older).upTo, upTo: machine.retained.dropped + entriesIn(older) + inMemory };
  let isWritten = false;
  try {
    const changes = await writeChanges(store, frozen, pins, options);
    const added: OpenRetainedFile[] = [];
    for (const { bytes, size } of frozen.memtables) {
      const content = { from: bytes.slice(), dropsDeletions: true, interval, retained: { ...horizon, expected: size } };
      added.push(...(await store.openRetained(await store.write(content, pins))));
    }
    const dropped = inMemory - entriesIn(added);
    // A compaction may replace older files at any time before it is this update's turn.
    const allRetained = (): readonly OpenRetainedFile[] => [...retainedFilesOf(machine), ...added];
    const change = (present: Manifest | undefined): Manifest => {
      signal?.throwIfAborted();
      const before = frozen.isWhole ? undefined : present;
      const changed = { after: before?.position ?? 0, upTo: frozen.position };
      const files = [...(before?.files ?? []), ...changes.map((file) => ({ ...file, interval: changed }))];
      return {
        position: frozen.position,
        dropped: machine.retained.dropped + dropped,
        stateHash,
        logStart,
        children,
        files,
        retained: allRetained().map(({ file }) => file),
      };
    };
    await store.update(shard, change, () => machine.retained.setFiles(allRetained(), dropped, frozen.memtables));
    isWritten = true;
  } catch (error) {
    isWritten = store.failpoint === "full-disk-counts-as-written" && error instanceof QuipuError;
    throw error;
  } finally {
    frozen.release(isWritten);
    pins.release();
  }
  while (signal?.aborted !== true && frozen.freeDeleted()) await pause?.();
}

/** The usual size of a counter in a file. */
const entryBytes = 48;
/** Large checkpoints fill another buffer while fewer are being written. With only one, busy clients outrun them. */
const runsAtOnce = 3;

async function writeChanges(
  store: StateStore,
  frozen: FrozenChanges,
  pins: Pins,
  { pause, signal }: WriteOptions,
): Promise<readonly StateFile[]> {
  const { runBytes } = store.settings;
  const runs: Promise<readonly StateFile[]>[] = [];
  try {
    for (let hasMore = true; hasMore;) {
      // A buffer that has to grow leaves its old memory behind, while the unused end of a large one takes none.
      const expectedBytes = frozen.total * entryBytes;
      const isSmall = runs.length === 0 && expectedBytes < runBytes / 32;
      const out = new ByteWriter(isSmall ? expectedBytes : Math.ceil(1.25 * runBytes));
      while (hasMore && out.length < runBytes) {
        signal?.throwIfAborted();
        hasMore = frozen.next(entriesPerStep, out);
        const pausing = hasMore ? pause?.() : undefined;
        if (pausing !== undefined) await pausing;
      }
      const run = store.write({ from: out.bytes(), dropsDeletions: frozen.isWhole }, pins);
      // A failure is thrown when the run is awaited.
      const settled: Promise<unknown> = run.catch(() => undefined).then(() => store.runs.delete(settled));
      runs.push(run);
      if (!hasMore) break;
      store.runs.add(settled);
      await runs.at(-runsAtOnce);
      while (store.runs.size >= runsAtOnce) await Promise.race(store.runs);
    }
    return (await Promise.all(runs)).flat();
  } finally {
    // No file may be pinned after the caller has released its pins.
    await Promise.allSettled(runs);
  }
}
