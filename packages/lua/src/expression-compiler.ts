/** Compiles expressions to JavaScript closures. */
import { Cell, defersCall, type Frame } from "./frame.ts";
import { type Arithmetic, calculate, type Named, powerSteps, type Runtime } from "./runtime.ts";
import type { Expression, FunctionBody, OpenExpression } from "./syntax.ts";
import { LuaTable, type LuaFunction, type Value } from "./table.ts";
import { isTrue, noValues } from "./value.ts";

export type Evaluate = (frame: Frame) => Value;
export type EvaluateAll = (frame: Frame) => readonly Value[];

/** The steps charged for a new table. */
const tableSteps = 10;

/** The stack levels that the closures of an expression take while its parts run, by type. Other types take one. */
const depths: Readonly<Partial<Record<Expression["type"], number>>> = { concat: 3, table: 2, call: 0, method: 0 };
/** The stack levels that a call and its argument list take. */
const argumentsDepth = 3;

type Variant<Type extends Expression["type"]> = Extract<Expression, { readonly type: Type }>;

/** Returns an array for values of any type. V8 would make `[]` one for integers, and convert it for the first double. */
function emptyList(): Value[] {
  const list: Value[] = [undefined, undefined, undefined, undefined];
  while (list.length > 0) list.pop();
  return list;
}

export abstract class ExpressionCompiler {
  protected readonly runtime: Runtime;
  /** The global variables. Scripts cannot change them, but KEYS and ARGV are replaced for each run. */
  readonly globals: LuaTable;

  /** The stack levels from the start of the function to the part being compiled, and their maximum so far. */
  #depth = 0;
  #deepest = 0;

  constructor(runtime: Runtime, globals: LuaTable) {
    this.runtime = runtime;
    this.globals = globals;
  }

  protected abstract closure(body: FunctionBody): (frame: Frame) => LuaFunction;

  /** Compiles parts that run `levels` deeper in the stack. */
  protected deeper<Result>(levels: number, compile: () => Result): Result {
    this.#depth += levels;
    this.#deepest = Math.max(this.#deepest, this.#depth);
    const result = compile();
    this.#depth -= levels;
    return result;
  }

  /** Compiles the body of a function. The returned `depth` is the most stack levels that one call takes. */
  protected measured<Result>(compile: () => Result): { readonly result: Result; readonly depth: number } {
    const around = [this.#depth, this.#deepest] as const;
    [this.#depth, this.#deepest] = [0, 0];
    const measured = { result: compile(), depth: this.#deepest };
    [this.#depth, this.#deepest] = around;
    return measured;
  }

  /** Returns the name that error messages use for the expression's value. */
  protected nameOf(expression: Expression): Named {
    switch (expression.type) {
      case "local":
        return `local '${expression.local.name}'`;
      case "outer":
        return `upvalue '${expression.name}'`;
      case "global":
        return `global '${expression.name}'`;
      case "index": {
        const { key } = expression;
        return key.type === "constant" && typeof key.value === "string" ? `field '${key.value}'` : "field '?'";
      }
      case "first":
        return this.nameOf(expression.inner);
      default:
        return "";
    }
  }

  /** Compiles an expression that yields only its first value. */
  protected one(expression: Expression): Evaluate {
    return this.deeper(depths[expression.type] ?? 1, () => this.#one(expression));
  }

  /** Returns the value of a library or its function, such as `redis.call`. No script can change those. */
  #fixedValue(expression: Expression): Value {
    if (expression.type === "global") {
      const value = this.globals.get(expression.name);
      const isLibrary = typeof value === "object" && value.isReadOnly && value !== this.globals;
      return isLibrary || typeof value === "function" ? value : undefined;
    }
    if (expression.type !== "index" || expression.object.type !== "global" || expression.key.type !== "constant")
      return undefined;
    const library = this.#fixedValue(expression.object);
    return typeof library === "object" ? library.get(expression.key.value) : undefined;
  }

  #one(expression: Expression): Evaluate {
    const { runtime, globals } = this;
    const fixed = this.#fixedValue(expression);
    if (fixed !== undefined) return () => fixed;
    switch (expression.type) {
      case "constant": {
        const { value } = expression;
        return () => value;
      }
      case "local": {
        const { index, isShared } = expression.local;
        if (isShared) return (frame) => (frame.locals[index] as Cell).value;
        return (frame) => frame.locals[index] as Value;
      }
      case "outer": {
        const { index } = expression;
        return (frame) => (frame.outers[index] as Cell).value;
      }
      case "global": {
        const { name, line } = expression;
        return () => runtime.field(globals, name) ?? runtime.index(globals, name, line, "");
      }
      case "index":
        return this.#index(expression);
      case "varargs":
        return (frame) => frame.varargs[0];
      case "varargsTable":
        return ({ varargs }) => {
          runtime.spend(tableSteps + varargs.length);
          const table = new LuaTable([...varargs]);
          table.set("n", varargs.length);
          return table;
        };
      case "call":
      case "method": {
        const all = this.many(expression);
        return (frame) => all(frame)[0];
      }
      case "function":
        return this.closure(expression.body);
      case "first":
        return this.one(expression.inner);
      case "unary":
        return this.#unary(expression);
      case "binary":
        return this.#binary(expression);
      case "concat":
        return this.#concat(expression);
      case "table":
        return this.#table(expression);
      default:
        return expression satisfies never;
    }
  }

  /**
   * Compiles a call or `...` so that it yields all its values. In a tail call (§2.5.8), a function of the script
   * is not called: it becomes the frame's `tailCallee`, and the values are its arguments.
   */
  protected many(expression: OpenExpression, isTail: boolean = false): EvaluateAll {
    return this.deeper(argumentsDepth, () => this.#many(expression, isTail));
  }

  #many(expression: OpenExpression, isTail: boolean): EvaluateAll {
    const { runtime } = this;
    if (expression.type === "varargs") return (frame) => frame.varargs;
    const { line } = expression;
    const args = this.list(expression.args);
    if (expression.type === "call") {
      const [callee, named] = [this.one(expression.callee), this.nameOf(expression.callee)];
      return (frame) => {
        const called = callee(frame);
        const values = args(frame);
        return isTail && defersCall(frame, called) ? values : runtime.call(called, values, line, named);
      };
    }
    const { name } = expression;
    const methodNamed = `method '${name}'`;
    const [object, named] = [this.one(expression.object), this.nameOf(expression.object)];
    return (frame) => {
      const self = object(frame);
      const method = runtime.index(self, name, line, named);
      const values = [self, ...args(frame)];
      return isTail && defersCall(frame, method) ? values : runtime.call(method, values, -line, methodNamed);
    };
  }

  /** Compiles a list of expressions. It yields one value of each, and all values of the last one. */
  protected list(expressions: readonly Expression[]): EvaluateAll {
    const { runtime } = this;
    const last = expressions.at(-1);
    if (last === undefined) return () => noValues;
    const isOpen = last.type === "call" || last.type === "method" || last.type === "varargs";
    const singles = (isOpen ? expressions.slice(0, -1) : expressions).map((each) => this.one(each));
    const rest = isOpen ? this.many(last) : undefined;
    const [first, second, third] = singles;
    if (rest !== undefined && first === undefined) return rest;
    if (rest === undefined && first !== undefined && third === undefined) {
      return second === undefined ? (frame) => [first(frame)] : (frame) => [first(frame), second(frame)];
    }
    if (
      rest === undefined &&
      first !== undefined &&
      second !== undefined &&
      third !== undefined &&
      singles.length === 3
    )
      return (frame) => [first(frame), second(frame), third(frame)];
    return (frame) => {
      const values = emptyList();
      for (const single of singles) values.push(single(frame));
      if (rest === undefined) return values;
      for (const value of rest(frame)) values.push(value);
      runtime.spend(values.length);
      return values;
    };
  }

  #index({ object, key, line }: Variant<"index">): Evaluate {
    const { runtime } = this;
    const [from, at, named] = [this.one(object), this.one(key), this.nameOf(object)];
    return (frame) => {
      const table = from(frame);
      const index = at(frame);
      const value = typeof table === "object" ? runtime.field(table, index) : undefined;
      return value === undefined ? runtime.index(table, index, line, named) : value;
    };
  }

  #unary({ operator, operand, line }: Variant<"unary">): Evaluate {
    const { runtime } = this;
    const [value, named] = [this.one(operand), this.nameOf(operand)];
    if (operator === "not") return (frame) => !isTrue(value(frame));
    if (operator === "#") return (frame) => runtime.length(value(frame), line, named);
    return (frame) => runtime.negate(value(frame), line, named);
  }

  #binary({ operator, left, right, line }: Variant<"binary">): Evaluate {
    const { runtime } = this;
    const [a, b] = [this.one(left), this.one(right)];
    switch (operator) {
      case "and":
        return (frame) => {
          const value = a(frame);
          return isTrue(value) ? b(frame) : value;
        };
      case "or":
        return (frame) => {
          const value = a(frame);
          return isTrue(value) ? value : b(frame);
        };
      case "==":
        return (frame) => runtime.areEqual(a(frame), b(frame), line);
      case "~=":
        return (frame) => !runtime.areEqual(a(frame), b(frame), line);
      case "<":
        return (frame) => runtime.isLess(a(frame), b(frame), line);
      case "<=":
        return (frame) => runtime.isAtMost(a(frame), b(frame), line);
      // Lua swaps the operands of `>` and `>=`, but still evaluates the left side first.
      case ">":
        return (frame) => {
          const value = a(frame);
          return runtime.isLess(b(frame), value, line);
        };
      case ">=":
        return (frame) => {
          const value = a(frame);
          return runtime.isAtMost(b(frame), value, line);
        };
      default:
        return this.#arithmetic(operator, a, b, line, [this.nameOf(left), this.nameOf(right)]);
    }
  }

  #arithmetic(operator: Arithmetic, a: Evaluate, b: Evaluate, line: number, names: readonly [Named, Named]): Evaluate {
    const { runtime } = this;
    return (frame) => {
      const left = a(frame);
      const right = b(frame);
      if (operator === "^") runtime.spend(powerSteps);
      if (typeof left === "number" && typeof right === "number") return calculate(operator, left, right);
      return runtime.arithmetic(operator, left, right, line, names);
    };
  }

  #concat({ parts, line }: Variant<"concat">): Evaluate {
    const { runtime } = this;
    const values = parts.map((part) => this.one(part));
    const named = (index: number): Named => this.nameOf(parts[index] as Expression);
    return (frame) =>
      runtime.concat(
        values.map((value) => value(frame)),
        line,
        named,
      );
  }

  /** Compiles a table constructor. Fields with a key are set first, so that `{[1] = "a", "b"}` has "b". */
  #table({ fields, last, line }: Variant<"table">): Evaluate {
    const { runtime } = this;
    const items = fields.map(({ key, value }) => ({ key: key && this.one(key), value: this.one(value) }));
    const rest = last === undefined ? undefined : this.many(last);
    return (frame) => {
      const list = emptyList();
      let named: LuaTable | undefined;
      for (const { key, value } of items) {
        if (key === undefined) list.push(value(frame));
        else runtime.setField((named ??= new LuaTable()), key(frame), value(frame), line);
      }
      if (rest !== undefined) for (const value of rest(frame)) list.push(value);
      runtime.spend(tableSteps + list.length);
      if (named === undefined) return new LuaTable(list);
      for (let at = 0; at < list.length; at++) runtime.setField(named, at + 1, list[at]);
      return named;
    };
  }
}
