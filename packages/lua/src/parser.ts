/** Parses a script (Lua 5.1 reference manual, §8). Messages are those of Lua, as Redis shows them. */
import { ExpressionParser } from "./expression-parser.ts";
import { FunctionScope } from "./scope.ts";
import type { Block, Expression, FunctionBody, Local, Statement, Target } from "./syntax.ts";

const one: Expression = { type: "constant", value: 1 };

class Parser extends ExpressionParser {
  /** Parses the whole script, as a function with variable arguments. */
  script(): FunctionBody {
    return this.inFunction(new FunctionScope(undefined, true), [], () => {
      const body = this.#statements();
      if (this.token.type !== "end") throw this.expected("<eof>");
      return body;
    });
  }

  protected override functionBody(isMethod: boolean, line: number): FunctionBody {
    this.expect("(");
    const names: string[] = isMethod ? ["self"] : [];
    let hasVarargs = false;
    while (!this.isAt(")")) {
      if (this.take("...")) {
        hasVarargs = true;
        break;
      }
      if (this.token.type !== "name") throw this.error("<name> or '...' expected");
      names.push(this.name());
      if (!this.take(",")) break;
      if (this.isAt(")")) throw this.error("<name> or '...' expected");
    }
    this.expect(")");
    const scope = new FunctionScope(this.scope, hasVarargs);
    const parameters = names.map((name) => scope.create(name));
    return this.inFunction(scope, parameters, () => {
      // As in Lua 5.0, a function that does not use its `...` gets these values in the table `arg` (§7.1).
      const locals = hasVarargs ? [scope.create("arg")] : [];
      this.show(locals);
      const body = this.#statements();
      this.close("end", "function", line);
      if (!hasVarargs) return body;
      return [{ type: "locals", locals, values: scope.usesVarargs ? [] : [{ type: "varargsTable" }] }, ...body];
    });
  }

  #block(): Block {
    this.scope.openBlock();
    const body = this.#statements();
    this.scope.closeBlock();
    return body;
  }

  #loop<Body>(parse: () => Body): Body & { readonly cost: number } {
    const before = this.parts;
    this.scope.loops++;
    const loop = parse();
    this.scope.loops--;
    return { ...loop, cost: this.parts - before + 1 };
  }

  #isAtEnd(): boolean {
    return this.token.type === "end" || ["else", "elseif", "end", "until"].some((word) => this.isAt(word));
  }

  #statements(): Block {
    const statements: Statement[] = [];
    while (!this.#isAtEnd()) {
      this.parts++;
      const isLast = this.isAt("return") || this.isAt("break");
      const statement = this.nested(() => this.#statement());
      statements.push(statement);
      this.take(";");
      if (isLast) break;
    }
    return statements;
  }

  #statement(): Statement {
    const { line } = this.token;
    if (this.take("if")) return this.#if(line);
    if (this.take("while")) return this.#while(line);
    if (this.take("do")) {
      const body = this.#block();
      this.close("end", "do", line);
      return { type: "block", body };
    }
    if (this.take("for")) return this.#for(line);
    if (this.take("repeat")) return this.#repeat(line);
    if (this.take("function")) return this.#function(line);
    if (this.take("local")) return this.take("function") ? this.#localFunction(line) : this.#locals();
    if (this.take("return")) {
      return { type: "return", values: this.#isAtEnd() || this.isAt(";") ? [] : this.expressions() };
    }
    if (this.take("break")) {
      if (this.scope.loops === 0) throw this.error("no loop to break");
      return { type: "break" };
    }
    return this.#assignmentOrCall();
  }

  #if(line: number): Statement {
    const branches: { readonly condition: Expression; readonly body: Block }[] = [];
    do {
      const condition = this.expression();
      this.expect("then");
      branches.push({ condition, body: this.#block() });
    } while (this.take("elseif"));
    const otherwise = this.take("else") ? this.#block() : [];
    this.close("end", "if", line);
    return { type: "if", branches, otherwise };
  }

  #while(line: number): Statement {
    return this.#loop(() => {
      const condition = this.expression();
      this.expect("do");
      const body = this.#block();
      this.close("end", "while", line);
      return { type: "while", condition, body } as const;
    });
  }

  /** Parses `repeat … until`. The condition sees the local variables of the body. */
  #repeat(line: number): Statement {
    return this.#loop(() => {
      this.scope.openBlock();
      const body = this.#statements();
      this.close("until", "repeat", line);
      const condition = this.expression();
      this.scope.closeBlock();
      return { type: "repeat", condition, body } as const;
    });
  }

  #for(line: number): Statement {
    const names = [this.name()];
    if (!this.isAt("=") && !this.isAt(",") && !this.isAt("in")) throw this.error("'=' or 'in' expected");
    const isCount = this.take("=");
    while (!isCount && this.take(",")) names.push(this.name());
    if (!isCount) this.expect("in");
    const values = isCount ? this.#range() : this.expressions();
    this.expect("do");
    return this.#loop(() => {
      this.scope.openBlock();
      const locals = names.map((name) => this.scope.create(name));
      this.show(locals);
      const body = this.#block();
      this.scope.closeBlock();
      this.close("end", "for", line);
      if (!isCount) return { type: "each", locals, values, body, line } as const;
      const range = values as readonly [Expression, Expression, Expression];
      return { type: "count", local: locals[0] as Local, range, body, line } as const;
    });
  }

  #range(): readonly [Expression, Expression, Expression] {
    const start = this.expression();
    this.expect(",");
    const limit = this.expression();
    return [start, limit, this.take(",") ? this.expression() : one];
  }

  #function(line: number): Statement {
    let target = this.fields(this.variable(this.name()));
    const isMethod = this.take(":");
    if (isMethod) target = this.field(target, this.name());
    return { type: "assignment", targets: [target], values: [this.newFunction(isMethod, line)] };
  }

  /** Parses `local function`. The name is visible in the body, so the function can call itself. */
  #localFunction(line: number): Statement {
    const local = this.scope.create(this.name());
    this.show([local]);
    return { type: "localFunction", local, body: this.functionBody(false, line) };
  }

  #locals(): Statement {
    const names = [this.name()];
    while (this.take(",")) names.push(this.name());
    this.parts += names.length - 1;
    const values = this.take("=") ? this.expressions() : [];
    const locals = names.map((name) => this.scope.create(name));
    this.show(locals);
    return { type: "locals", locals, values };
  }

  #assignmentOrCall(): Statement {
    const first = this.suffixed();
    if (first.type === "call" || first.type === "method") return { type: "call", call: first };
    const targets: Target[] = [this.#target(first)];
    while (this.take(",")) targets.push(this.#target(this.suffixed()));
    this.expect("=");
    return { type: "assignment", targets, values: this.expressions() };
  }

  #target(expression: Expression): Target {
    const { type } = expression;
    if (type === "local" || type === "outer" || type === "global" || type === "index") return expression;
    throw this.error("syntax error");
  }
}

/** Parses a script. `chunk` is its name in error messages. Throws LuaError. */
export function parseScript(source: string, chunk: string, onToken: (() => void) | undefined): FunctionBody {
  return new Parser(source, chunk, onToken).script();
}
