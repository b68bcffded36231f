/** The variables of a running function. */
import type { LuaFunction, Value } from "./table.ts";

/** A variable that several functions use. */
export class Cell {
  value: Value;
  constructor(value: Value) {
    this.value = value;
  }
}

export interface Frame {
  /** The function's local variables. Those that inner functions also use are in a {@link Cell}. */
  readonly locals: (Value | Cell)[];
  /** The variables of enclosing functions (upvalues). */
  readonly outers: readonly Cell[];
  readonly varargs: readonly Value[];
  /** The function's return values, or the arguments of `tailCallee`. */
  result: readonly Value[];
  /** The function that runs in the place of this one, after its frame has left the stack. */
  tailCallee: ScriptFunction | undefined;
}

/** Runs the body of a function, without its tail call. Returns its frame. */
export type RunBody = (outers: readonly Cell[], args: readonly Value[]) => Frame;

/** A function that the script has defined. */
type ScriptFunction = LuaFunction & { readonly runBody: RunBody; readonly outers: readonly Cell[] };

export function scriptFunction(runBody: RunBody, outers: readonly Cell[]): ScriptFunction {
  const call = (args: readonly Value[]): readonly Value[] => {
    let frame = runBody(outers, args);
    while (frame.tailCallee !== undefined) frame = frame.tailCallee.runBody(frame.tailCallee.outers, frame.result);
    return frame.result;
  };
  call.runBody = runBody;
  call.outers = outers;
  return call;
}

/** Makes `callee` the tail call of the frame. Returns false for a library function, whose errors name the frame's line. */
export function defersCall(frame: Frame, callee: Value): boolean {
  if (typeof callee !== "function" || !("runBody" in callee)) return false;
  frame.tailCallee = callee as ScriptFunction;
  return true;
}

const noResult: readonly Value[] = [];

export function newFrame(size: number, outers: readonly Cell[], varargs: readonly Value[]): Frame {
  // Fill the array, because one with holes is slower.
  const locals: (Value | Cell)[] = [];
  for (let at = 0; at < size; at++) locals.push(undefined);
  return { locals, outers, varargs, result: noResult, tailCallee: undefined };
}
