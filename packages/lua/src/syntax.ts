/** The syntax tree of a script. Names are resolved, so the tree says where each local variable is at run time. */
import type { Value } from "./table.ts";

/** A local variable, which has its own index in the frame of its function. */
export interface Local {
  readonly name: string;
  readonly index: number;
  /**
   * True if an inner function uses the variable too. It then lives in a {@link Cell}, a new one each time its
   * declaration runs.
   */
  isShared: boolean;
}

/** The index where a new closure finds a variable of an enclosing function. */
export interface Outer {
  readonly name: string;
  readonly from: "frame" | "outer";
  readonly index: number;
}

export type BinaryOperator = "+" | "-" | "*" | "/" | "%" | "^" | "==" | "~=" | "<" | "<=" | ">" | ">=" | "and" | "or";
export type UnaryOperator = "-" | "not" | "#";

/** An expression that can have several values: a call or `...`. */
export type OpenExpression =
  | { readonly type: "varargs" }
  | { readonly type: "call"; readonly callee: Expression; readonly args: readonly Expression[]; readonly line: number }
  | {
      readonly type: "method";
      readonly object: Expression;
      readonly name: string;
      readonly args: readonly Expression[];
      readonly line: number;
    };

export type Target =
  | { readonly type: "local"; readonly local: Local }
  | { readonly type: "outer"; readonly name: string; readonly index: number }
  | { readonly type: "global"; readonly name: string; readonly line: number }
  | { readonly type: "index"; readonly object: Expression; readonly key: Expression; readonly line: number };

export type Expression =
  | Target
  | OpenExpression
  | { readonly type: "constant"; readonly value: Value }
  | { readonly type: "function"; readonly body: FunctionBody }
  /** The values of `...` as a table, with their number in the field `n`. */
  | { readonly type: "varargsTable" }
  /** An expression in parentheses, which yields only its first value. */
  | { readonly type: "first"; readonly inner: Expression }
  | { readonly type: "unary"; readonly operator: UnaryOperator; readonly operand: Expression; readonly line: number }
  | {
      readonly type: "binary";
      readonly operator: BinaryOperator;
      readonly left: Expression;
      readonly right: Expression;
      readonly line: number;
    }
  | { readonly type: "concat"; readonly parts: readonly Expression[]; readonly line: number }
  | {
      readonly type: "table";
      /** The fields in order. A field without a key is the next item of the list. */
      readonly fields: readonly { readonly key: Expression | undefined; readonly value: Expression }[];
      /** A final call or `...`, all of whose values are appended to the list. */
      readonly last: OpenExpression | undefined;
      readonly line: number;
    };

export type Block = readonly Statement[];

/** A statement. The `cost` of a loop is the number of syntax tree nodes that one iteration may run. */
export type Statement =
  | { readonly type: "locals"; readonly locals: readonly Local[]; readonly values: readonly Expression[] }
  | { readonly type: "assignment"; readonly targets: readonly Target[]; readonly values: readonly Expression[] }
  | { readonly type: "call"; readonly call: OpenExpression }
  | { readonly type: "localFunction"; readonly local: Local; readonly body: FunctionBody }
  | { readonly type: "block"; readonly body: Block }
  | { readonly type: "while"; readonly condition: Expression; readonly body: Block; readonly cost: number }
  | { readonly type: "repeat"; readonly condition: Expression; readonly body: Block; readonly cost: number }
  | {
      readonly type: "if";
      readonly branches: readonly { readonly condition: Expression; readonly body: Block }[];
      readonly otherwise: Block;
    }
  | {
      readonly type: "count";
      readonly local: Local;
      readonly range: readonly [start: Expression, limit: Expression, step: Expression];
      readonly body: Block;
      readonly cost: number;
      readonly line: number;
    }
  | {
      readonly type: "each";
      readonly locals: readonly Local[];
      readonly values: readonly Expression[];
      readonly body: Block;
      readonly cost: number;
      readonly line: number;
    }
  | { readonly type: "return"; readonly values: readonly Expression[] }
  | { readonly type: "break" };

export interface FunctionBody {
  readonly parameters: readonly Local[];
  readonly hasVarargs: boolean;
  readonly body: Block;
  readonly outers: readonly Outer[];
  /** The number of indexes in the function's frame. */
  readonly frameSize: number;
  /** The number of syntax tree nodes that one call may run, not counting loops. */
  readonly cost: number;
}
