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
  /** The function's local variables. Those that inner functions also use are in a {@link Cell}. */
  readonly places: (Value | Cell)[];
  /** The variables of enclosing functions (upvalues). */
  readonly outers: readonly Cell[];
  readonly varargs: readonly Value[];
  /** The function's return values. */
  result: readonly Value[];
}

const noResult: readonly Value[] = [];

export function newFrame(size: number, outers: readonly Cell[], varargs: readonly Value[]): Frame {
  // Fill the array, because one with holes is slower.
  const places: (Value | Cell)[] = [];
  for (let at = 0; at < size; at++) places.push(undefined);
  return { places, outers, varargs, result: noResult };
}
