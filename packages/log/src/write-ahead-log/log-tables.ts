/**
 * In-memory tables of each group's state and of the segments that hold its records. Commits and recovery apply the same
 * changes in the same order, so a start rebuilds the same tables.
 */
import { invariant } from "@quipu/core";
import type { Segment } from "./segment.ts";

export interface GroupState {
  /** First index still needed; records below it may be removed. */
  firstIndex: number;
  /** Next index to become durable; firstIndex <= nextIndex. */
  nextIndex: number;
  hardState: Uint8Array | undefined;
  /**
   * The number of times that records were overwritten or the log restarted. A concurrent read that sees it change is
   * repeated.
   */
  replacements: number;
}

export class LogTables {
  readonly groups: Map<number, GroupState> = new Map();
  /** Oldest first; the last one is the active segment. */
  readonly segments: Segment[] = [];

  ensure(group: number): GroupState {
    let state = this.groups.get(group);
    if (state === undefined) {
      state = { firstIndex: 1, nextIndex: 1, hardState: undefined, replacements: 0 };
      this.groups.set(group, state);
    }
    return state;
  }

  /** Records that the frame at `position` of `segment` holds records `first` to `last` of `group`. */
  append(group: number, first: number, last: number, segment: Segment, position: number): void {
    const state = this.ensure(group);
    invariant(first === state.nextIndex, `W5: group ${group}: record ${first} where ${state.nextIndex} is next`);
    state.nextIndex = last + 1;
    segment.index.note(group, first, last, position);
  }

  saveHardState(group: number, hardState: Uint8Array): void {
    this.ensure(group).hardState = hardState.slice();
  }

  /**
   * Trims the group; `index` is the first record still needed. Trims may arrive in any order: one that is lower than an
   * earlier one has no effect.
   */
  trim(group: number, index: number): void {
    const state = this.ensure(group);
    invariant(index <= state.nextIndex, `W5: group ${group}: trimmed to ${index}, but ${state.nextIndex} is next`);
    state.firstIndex = Math.max(state.firstIndex, index);
  }

  /** Removes records from `from` on, in whichever segments they are. */
  truncate(group: number, from: number): void {
    const state = this.ensure(group);
    const { firstIndex, nextIndex } = state;
    invariant(
      from >= firstIndex && from <= nextIndex,
      `W5: group ${group}: cut at ${from}, not in ${firstIndex}..${nextIndex}`,
    );
    if (from === nextIndex) return;
    state.nextIndex = from;
    state.replacements++;
    for (const segment of this.segments) segment.index.truncate(group, from);
  }

  /** Removes all records of the group; the next one is `index`. */
  restart(group: number, index: number): void {
    const state = this.ensure(group);
    state.firstIndex = index;
    state.nextIndex = index;
    state.replacements++;
    for (const segment of this.segments) segment.index.forget(group);
  }

  remove(group: number): void {
    this.groups.delete(group);
    for (const segment of this.segments) segment.index.forget(group);
  }

  /** Groups that still need a record in `segment`, ascending. */
  neededBy(segment: Segment): readonly number[] {
    const needing: number[] = [];
    for (const [group, lastIndex] of segment.index.lastIndexes()) {
      const state = this.groups.get(group);
      if (state !== undefined && lastIndex >= state.firstIndex) needing.push(group);
    }
    return needing.sort((left, right) => left - right);
  }
}
