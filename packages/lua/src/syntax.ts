/** The syntax tree of a script. Names are resolved: it says where each local variable is at run time. */
import type { Value } from "./table.ts";

/** A local variable, in a place of its own in the frame of its function. */
export interface Local {
  readonly name: string;
  readonly place: number;
  /** An inner function uses it too, so it lives in a {@link Cell}, a new one each time its declaration runs. */
  isShared: boolean;
}

/** Where a new function finds a variable of the functions around it. */
export interface Outer {
  readonly name: string;
  readonly from: "frame" | "outer";
  readonly place: number;
}

export type BinaryOperator = "+" | "-" | "*" | "/" | "%" | "^" | "==" | "~=" | "<" | "<=" | ">" | ">=" | "and" | "or";
export type UnaryOperator = "-" | "not" | "#";

/** A call or `...`: they can have several values. */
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
  | { readonly type: "outer"; readonly name: string; readonly place: number }
  | { readonly type: "global"; readonly name: string; readonly line: number }
  | { readonly type: "index"; readonly object: Expression; readonly key: Expression; readonly line: number };

export type Expression =
  | Target
  | OpenExpression
  | { readonly type: "constant"; readonly value: Value }
  | { readonly type: "function"; readonly body: FunctionBody }
  /** In parentheses: only the first value. */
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
      /** Without a key: the next in the list. */
      readonly fields: readonly { readonly key: Expression | undefined; readonly value: Expression }[];
      /** Its values are the end of the list. */
      readonly last: OpenExpression | undefined;
      readonly line: number;
    };

export type Block = readonly Statement[];

/** `cost` of a loop: how many parts of the syntax tree one turn may run. */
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
  /** Number of places in its frame. */
  readonly frameSize: number;
  /** How many parts of the syntax tree one call may run, without loops. */
  readonly cost: number;
}
