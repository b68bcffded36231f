/**
 * Compiles statements and functions to JavaScript closures. A closure takes the frame of the running function.
 */
import { type Evaluate, ExpressionCompiler } from "./expression-compiler.ts";
import { Cell, type Frame, newFrame, type RunBody, scriptFunction } from "./frame.ts";
import type { Runtime } from "./runtime.ts";
import type { Block, Expression, FunctionBody, Local, Statement, Target } from "./syntax.ts";
import type { LuaFunction, Value } from "./table.ts";
import { isTrue, noValues } from "./value.ts";

/** The completion of a statement. After `returned`, the frame has the return values. */
type Ending = typeof wentOn | typeof broke | typeof returned;
const wentOn = 0;
const broke = 1;
const returned = 2;

type Execute = (frame: Frame) => Ending;
type Assign = (frame: Frame, value: Value) => void;

/** The stack levels that a call takes besides those of its syntax tree. */
const callDepth = 3;
/** The stack levels that a statement takes in its block. */
const statementDepth = 2;
const loopDepth = 3;

export class Compiler extends ExpressionCompiler {
  /** Compiles a function body. The result creates the Lua function from its enclosing frame. */
  protected override closure(body: FunctionBody): (frame: Frame) => LuaFunction {
    const { outers } = body;
    const make = this.makerOf(body);
    return (frame) =>
      make(
        outers.map(
          ({ from, index }) => (from === "frame" ? (frame.locals[index] as Cell) : frame.outers[index]) as Cell,
        ),
      );
  }

  makerOf({ parameters, hasVarargs, body, frameSize, cost }: FunctionBody): (outers: readonly Cell[]) => LuaFunction {
    const { runtime } = this;
    const { result: run, depth } = this.measured(() => this.#block(body));
    const count = parameters.length;
    const shared = parameters.filter(({ isShared }) => isShared);
    const runBody: RunBody = (outers, args) => {
      runtime.enter(cost + frameSize + args.length, depth + callDepth);
      const frame = newFrame(frameSize, outers, hasVarargs ? args.slice(count) : noValues);
      for (let at = 0; at < count; at++) frame.locals[at] = args[at];
      for (const { index } of shared) frame.locals[index] = new Cell(frame.locals[index] as Value);
      run(frame);
      runtime.leave(depth + callDepth);
      return frame;
    };
    return (outers) => scriptFunction(runBody, outers);
  }

  #block(block: Block): Execute {
    const statements = block.map((statement) =>
      this.deeper("cost" in statement ? loopDepth : statementDepth, () => this.#statement(statement)),
    );
    const [first, second] = statements;
    if (first === undefined) return () => wentOn;
    if (second === undefined) return first;
    return (frame) => {
      for (const statement of statements) {
        const ending = statement(frame);
        if (ending !== wentOn) return ending;
      }
      return wentOn;
    };
  }

  #statement(statement: Statement): Execute {
    switch (statement.type) {
      case "locals":
        return this.#locals(statement.locals, statement.values);
      case "assignment":
        return this.#assignment(statement.targets, statement.values);
      case "call": {
        const call = this.many(statement.call);
        return (frame) => {
          call(frame);
          return wentOn;
        };
      }
      case "localFunction":
        return this.#localFunction(statement.local, statement.body);
      case "block":
        return this.#block(statement.body);
      case "while":
        return this.#while(statement);
      case "repeat":
        return this.#repeat(statement);
      case "if":
        return this.#if(statement);
      case "count":
        return this.#count(statement);
      case "each":
        return this.#each(statement);
      case "return": {
        const [only] = statement.values;
        const isTailCall = statement.values.length === 1 && (only?.type === "call" || only?.type === "method");
        const values = isTailCall ? this.many(only, true) : this.list(statement.values);
        return (frame) => {
          frame.result = values(frame);
          return returned;
        };
      }
      case "break":
        return () => broke;
      default:
        return statement satisfies never;
    }
  }

  #declare({ index, isShared }: Local): Assign {
    if (isShared) return (frame, value) => void (frame.locals[index] = new Cell(value));
    return (frame, value) => void (frame.locals[index] = value);
  }

  #locals(locals: readonly Local[], values: readonly Expression[]): Execute {
    const declare = locals.map((local) => this.#declare(local));
    const [first] = declare;
    const [only] = values;
    if (first !== undefined && locals.length === 1 && values.length <= 1) {
      const value: Evaluate = only === undefined ? () => undefined : this.one(only);
      return (frame) => {
        first(frame, value(frame));
        return wentOn;
      };
    }
    const all = this.list(values);
    return (frame) => {
      const results = all(frame);
      for (let at = 0; at < declare.length; at++) (declare[at] as Assign)(frame, results[at]);
      return wentOn;
    };
  }

  #localFunction(local: Local, body: FunctionBody): Execute {
    const make = this.closure(body);
    const { index, isShared } = local;
    return (frame) => {
      if (!isShared) {
        frame.locals[index] = make(frame);
        return wentOn;
      }
      const cell = new Cell(undefined);
      frame.locals[index] = cell;
      cell.value = make(frame);
      return wentOn;
    };
  }

  #assignment(targets: readonly Target[], values: readonly Expression[]): Execute {
    const [target] = targets;
    const [only] = values;
    if (target !== undefined && only !== undefined && targets.length === 1 && values.length === 1) {
      const value = this.one(only);
      const prepare = this.#target(target);
      return (frame) => {
        const assign = prepare(frame);
        assign(frame, value(frame));
        return wentOn;
      };
    }
    const prepares = targets.map((each) => this.#target(each));
    const all = this.list(values);
    return (frame) => {
      // Evaluate all tables and keys before the first assignment, as `i, t[i] = i + 1, 20` requires.
      const assigns = prepares.map((prepare) => prepare(frame));
      const results = all(frame);
      for (let at = assigns.length - 1; at >= 0; at--) (assigns[at] as Assign)(frame, results[at]);
      return wentOn;
    };
  }

  #target(target: Target): (frame: Frame) => Assign {
    const { runtime } = this;
    switch (target.type) {
      case "local": {
        const { index, isShared } = target.local;
        const assign: Assign = isShared
          ? (frame, value) => void ((frame.locals[index] as Cell).value = value)
          : (frame, value) => void (frame.locals[index] = value);
        return () => assign;
      }
      case "outer": {
        const { index } = target;
        const assign: Assign = (frame, value) => void ((frame.outers[index] as Cell).value = value);
        return () => assign;
      }
      case "global": {
        const { name, line } = target;
        const assign: Assign = (_, value) => runtime.setIndex(this.globals, name, value, line, "");
        return () => assign;
      }
      case "index": {
        const { line } = target;
        const [object, key, named] = [this.one(target.object), this.one(target.key), this.nameOf(target.object)];
        return (frame) => {
          const [into, at] = [object(frame), key(frame)];
          return (_, value) => runtime.setIndex(into, at, value, line, named);
        };
      }
      default:
        return target satisfies never;
    }
  }

  #if({ branches, otherwise }: Extract<Statement, { readonly type: "if" }>): Execute {
    const conditions = branches.map(({ condition }) => this.one(condition));
    const bodies = branches.map(({ body }) => this.#block(body));
    const last = this.#block(otherwise);
    return (frame) => {
      for (let at = 0; at < conditions.length; at++) {
        if (isTrue((conditions[at] as Evaluate)(frame))) return (bodies[at] as Execute)(frame);
      }
      return last(frame);
    };
  }

  #while({ condition, body, cost }: Extract<Statement, { readonly type: "while" }>): Execute {
    const { runtime } = this;
    const [test, run] = [this.one(condition), this.#block(body)];
    return (frame) => {
      while (isTrue(test(frame))) {
        runtime.spend(cost);
        const ending = run(frame);
        if (ending === broke) break;
        if (ending === returned) return returned;
      }
      return wentOn;
    };
  }

  #repeat({ condition, body, cost }: Extract<Statement, { readonly type: "repeat" }>): Execute {
    const { runtime } = this;
    const [test, run] = [this.one(condition), this.#block(body)];
    return (frame) => {
      do {
        runtime.spend(cost);
        const ending = run(frame);
        if (ending === broke) break;
        if (ending === returned) return returned;
      } while (!isTrue(test(frame)));
      return wentOn;
    };
  }

  #count({ local, range, body, cost, line }: Extract<Statement, { readonly type: "count" }>): Execute {
    const { runtime } = this;
    const [startOf, limitOf, stepOf] = range.map((each) => this.one(each)) as [Evaluate, Evaluate, Evaluate];
    const declare = this.#declare(local);
    const run = this.#block(body);
    const numberOf = (value: Value, what: string): number => {
      const number = runtime.numberOf(value);
      if (number === undefined) throw runtime.error(`'for' ${what} must be a number`, line);
      return number;
    };
    return (frame) => {
      const [first, last, each] = [startOf(frame), limitOf(frame), stepOf(frame)];
      const start = numberOf(first, "initial value");
      const limit = numberOf(last, "limit");
      const step = numberOf(each, "step");
      for (let value = start; step > 0 ? value <= limit : value >= limit; value += step) {
        runtime.spend(cost);
        declare(frame, value);
        const ending = run(frame);
        if (ending === broke) break;
        if (ending === returned) return returned;
      }
      return wentOn;
    };
  }

  #each({ locals, values, body, cost, line }: Extract<Statement, { readonly type: "each" }>): Execute {
    const { runtime } = this;
    const declare = locals.map((local) => this.#declare(local));
    const [all, run] = [this.list(values), this.#block(body)];
    return (frame) => {
      const [next, state, first] = all(frame);
      let control = first;
      for (;;) {
        const results = runtime.call(next, [state, control], line);
        control = results[0];
        if (control === undefined) return wentOn;
        runtime.spend(cost + declare.length);
        for (let at = 0; at < declare.length; at++) (declare[at] as Assign)(frame, results[at]);
        const ending = run(frame);
        if (ending === broke) return wentOn;
        if (ending === returned) return returned;
      }
    };
  }
}

/** Compiles a script to a Lua function. It runs on `runtime`, which runs only one script at a time. */
export function compile(script: FunctionBody, runtime: Runtime, globals: ExpressionCompiler["globals"]): LuaFunction {
  return new Compiler(runtime, globals).makerOf(script)([]);
}
