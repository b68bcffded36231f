/**
 * Locates the live records of each group within one segment. In memory only.
 *
 * A suffix of the log may be replaced, so a segment can hold several records with the same index; the last one written
 * is live. A *run* is a sequence of live records without overwritten ones in between: replacing a suffix cuts the runs
 * before it, and the new records begin a new run. In the frame where a run begins, overwritten records with the same
 * indexes may precede the live ones; after that frame there are none (see `RecordCollector`).
 */
/** A run gets a way-point after this many bytes. This limits how much a read scans before it reaches its record. */
const wayPointEveryBytes = 64 * 1024;

export interface Run {
  readonly firstIndex: number;
  lastIndex: number;
  /** False if the run was cut. The next records then begin a new run, even if their index follows. */
  growing: boolean;
  /** A sample of indexes, and the frames that hold them; the first pair is the start of the run. */
  readonly wayPointIndexes: number[];
  readonly wayPointPositions: number[];
}

export class SegmentIndex {
  /** Runs of each group, ascending in both indexes and positions; never an empty list. */
  readonly #runs: Map<number, Run[]> = new Map();

  /**
   * Records that the frame at `position` holds records `first` to `last` of `group`, which follow its last live record.
   */
  note(group: number, first: number, last: number, position: number): void {
    const runs = this.#runs.get(group);
    const run = runs?.at(-1);
    if (run === undefined || !run.growing) {
      const begun = {
        firstIndex: first,
        lastIndex: last,
        growing: true,
        wayPointIndexes: [first],
        wayPointPositions: [position],
      };
      if (runs === undefined) this.#runs.set(group, [begun]);
      else runs.push(begun);
      return;
    }
    run.lastIndex = last;
    if (position - (run.wayPointPositions.at(-1) ?? 0) >= wayPointEveryBytes) {
      run.wayPointIndexes.push(first);
      run.wayPointPositions.push(position);
    }
  }

  /** Marks the records of `group` from `from` on as overwritten. */
  truncate(group: number, from: number): void {
    const runs = this.#runs.get(group);
    if (runs === undefined) return;
    while ((runs.at(-1)?.firstIndex ?? 0) >= from) runs.pop();
    const run = runs.at(-1);
    if (run === undefined) {
      this.#runs.delete(group);
      return;
    }
    if (run.lastIndex < from) return;
    run.lastIndex = from - 1;
    run.growing = false;
    while ((run.wayPointIndexes.at(-1) ?? 0) >= from) {
      run.wayPointIndexes.pop();
      run.wayPointPositions.pop();
    }
  }

  forget(group: number): void {
    this.#runs.delete(group);
  }

  lastIndex(group: number): number | undefined {
    return this.#runs.get(group)?.at(-1)?.lastIndex;
  }

  /** The run that holds record `index` of `group`. */
  runWith(group: number, index: number): Run | undefined {
    const runs = this.#runs.get(group);
    // Search from the newest run, which is nearly always the only one.
    return runs?.findLast((run) => run.firstIndex <= index && index <= run.lastIndex);
  }

  /** The runs of `group` that reach `from` or beyond, in order. */
  runsFrom(group: number, from: number): readonly Run[] {
    return this.#runs.get(group)?.filter((run) => run.lastIndex >= from) ?? [];
  }

  /** Groups with live records in this segment, each with its last index. */
  *lastIndexes(): Generator<readonly [number, number]> {
    for (const [group, runs] of this.#runs) yield [group, runs.at(-1)?.lastIndex ?? 0];
  }
}

/** Returns the position of the frame in which `run` begins. */
export function startPosition(run: Run): number {
  return run.wayPointPositions[0] ?? 0;
}

/** The frame at which a scan for record `index` of `run` must begin. */
export function positionFor(run: Run, index: number): number {
  let low = 0;
  let high = run.wayPointIndexes.length - 1;
  while (low < high) {
    const middle = Math.ceil((low + high) / 2);
    if ((run.wayPointIndexes[middle] ?? Infinity) <= index) low = middle;
    else high = middle - 1;
  }
  return run.wayPointPositions[low] ?? 0;
}
