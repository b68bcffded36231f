/** The variables of a running function. */
import type { Value } from "./table.ts";

/** A variable that several functions use. */
export class Cell {
  value: Value;
  constructor(value: Value) {
    this.value = value;
  }
}

export interface Frame {
  /** Its own variables. Those that inner functions use too are in cells. */
  readonly places: (Value | Cell)[];
  /** Variables of the functions around it. */
  readonly outers: readonly Cell[];
  readonly varargs: readonly Value[];
  /** What it returns. */
  result: readonly Value[];
}

const noResult: readonly Value[] = [];

export function newFrame(size: number, outers: readonly Cell[], varargs: readonly Value[]): Frame {
  // Filled, because an array with holes is slower.
  const places: (Value | Cell)[] = [];
  for (let at = 0; at < size; at++) places.push(undefined);
  return { places, outers, varargs, result: noResult };
}
