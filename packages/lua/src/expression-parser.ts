/** Parses expressions, and provides the helpers that the statement parser needs. */
import type { FunctionScope } from "./scope.ts";
import type {
  BinaryOperator,
  Block,
  Expression,
  FunctionBody,
  Local,
  OpenExpression,
  Target,
  UnaryOperator,
} from "./syntax.ts";
import { syntaxError, type Token, Tokenizer } from "./tokens.ts";
import type { LuaError } from "./value.ts";

/** The left and right priority of each binary operator (§2.5.6). */
const priorities: Readonly<Record<string, readonly [left: number, right: number]>> = {
  or: [1, 1],
  and: [2, 2],
  "<": [3, 3],
  ">": [3, 3],
  "<=": [3, 3],
  ">=": [3, 3],
  "~=": [3, 3],
  "==": [3, 3],
  "..": [5, 4],
  "+": [6, 6],
  "-": [6, 6],
  "*": [7, 7],
  "/": [7, 7],
  "%": [7, 7],
  "^": [10, 9],
};
const unaryPriority = 8;

/** The maximum depth of the syntax tree (Lua's LUAI_MAXCCALLS). A deeper tree could overflow the stack. */
const nestingMax = 200;

function isOpenExpression({ type }: Expression): boolean {
  return type === "call" || type === "method" || type === "varargs";
}

export abstract class ExpressionParser {
  readonly #tokens: Tokenizer;
  readonly #chunk: string;
  protected token: Token;
  #ahead: Token | undefined;
  #scope: FunctionScope | undefined;
  /** The parser's current depth in the syntax tree. */
  #nesting = 0;
  /** The deepest level within the innermost {@link ExpressionParser.nested}. */
  #deepest = 0;
  /** The number of nodes in the syntax tree so far. */
  protected parts = 0;

  constructor(source: string, chunk: string, onToken: (() => void) | undefined) {
    this.#tokens = new Tokenizer(source, chunk, onToken);
    this.#chunk = chunk;
    this.token = this.#tokens.next();
  }

  protected abstract functionBody(isMethod: boolean, line: number): FunctionBody;

  protected get scope(): FunctionScope {
    return this.#scope as FunctionScope;
  }

  protected inFunction(scope: FunctionScope, parameters: readonly Local[], parse: () => Block): FunctionBody {
    const [around, before] = [this.#scope, this.parts];
    this.#scope = scope;
    scope.openBlock();
    this.show(parameters);
    const body = parse();
    scope.closeBlock();
    this.#scope = around;
    const { hasVarargs, outers, frameSize } = scope;
    return { parameters, hasVarargs, body, outers, frameSize, cost: this.parts - before + 1 };
  }

  /** Parses a part of the tree, one level deeper. */
  protected nested<Result>(parse: () => Result): Result {
    const deepest = this.#deepest;
    this.#deepest = this.#nesting++;
    this.#deepen();
    const result = parse();
    this.#nesting--;
    this.#deepest = Math.max(deepest, this.#deepest);
    return result;
  }

  /** An operator, a field or a call puts everything on its left side one level deeper. */
  #deepen(): void {
    if (++this.#deepest > nestingMax) throw this.error("chunk has too many syntax levels");
  }

  protected fields(object: Target): Target {
    let target = object;
    while (this.take(".")) target = this.field(target, this.name());
    return target;
  }

  protected error(text: string): LuaError {
    return syntaxError(this.#chunk, this.token.line, text, this.token.raw);
  }

  protected expected(text: string): LuaError {
    return this.error(`'${text}' expected`);
  }

  #next(): Token {
    const { token } = this;
    this.token = this.#ahead ?? this.#tokens.next();
    this.#ahead = undefined;
    return token;
  }

  protected isAt(text: string): boolean {
    return this.token.text === text && (this.token.type === "symbol" || this.token.type === "keyword");
  }

  protected take(text: string): boolean {
    const isHere = this.isAt(text);
    if (isHere) this.#next();
    return isHere;
  }

  protected expect(text: string): void {
    if (!this.take(text)) throw this.expected(text);
  }

  /** Expects the token `text`, which closes the `opening` in line `line`. */
  protected close(text: string, opening: string, line: number): void {
    if (this.take(text)) return;
    if (line === this.token.line) throw this.expected(text);
    throw this.error(`'${text}' expected (to close '${opening}' at line ${line})`);
  }

  protected name(): string {
    if (this.token.type !== "name") throw this.expected("<name>");
    return this.#next().text;
  }

  protected show(locals: readonly Local[]): void {
    if (this.scope.show(locals) === undefined) throw this.error("too many local variables");
  }

  protected variable(name: string): Target {
    this.parts++;
    const found = this.scope.find(name);
    if (found === null) throw this.error("too many upvalues");
    return found ?? { type: "global", name, line: this.token.line };
  }

  protected field(object: Expression, name: string): Target {
    this.parts++;
    this.#deepen();
    return { type: "index", object, key: { type: "constant", value: name }, line: this.token.line };
  }

  protected newFunction(isMethod: boolean, line: number): Expression {
    return { type: "function", body: this.functionBody(isMethod, line) };
  }

  protected expressions(): readonly Expression[] {
    const all = [this.expression()];
    while (this.take(",")) all.push(this.expression());
    return all;
  }

  protected expression(above: number = 0): Expression {
    return this.nested(() => {
      let left = this.#operand();
      for (;;) {
        const { type, text, line } = this.token;
        const priority = type === "symbol" || type === "keyword" ? priorities[text] : undefined;
        if (priority === undefined || priority[0] <= above) return left;
        this.#deepen();
        this.#next();
        left = this.#joined(text, left, this.expression(priority[1]), line);
      }
    });
  }

  #joined(operator: string, left: Expression, right: Expression, line: number): Expression {
    this.parts++;
    if (operator !== "..") return { type: "binary", operator: operator as BinaryOperator, left, right, line };
    return { type: "concat", parts: right.type === "concat" ? [left, ...right.parts] : [left, right], line };
  }

  #operand(): Expression {
    const { line } = this.token;
    const operator = (["not", "-", "#"] as const).find((each) => this.take(each));
    if (operator === undefined) return this.#simple();
    this.parts++;
    const operand = this.expression(unaryPriority);
    if (operator === "-" && operand.type === "constant" && typeof operand.value === "number") {
      return { type: "constant", value: -operand.value };
    }
    return { type: "unary", operator: operator satisfies UnaryOperator, operand, line };
  }

  #simple(): Expression {
    this.parts++;
    const { token } = this;
    if (token.type === "number" || token.type === "string") {
      this.#next();
      return { type: "constant", value: token.type === "number" ? token.value : token.text };
    }
    if (this.take("nil")) return { type: "constant", value: undefined };
    if (this.take("true")) return { type: "constant", value: true };
    if (this.take("false")) return { type: "constant", value: false };
    if (this.isAt("{")) return this.#table();
    if (this.take("function")) return this.newFunction(false, token.line);
    if (!this.isAt("...")) return this.suffixed();
    if (!this.scope.hasVarargs) throw this.error("cannot use '...' outside a vararg function");
    this.#next();
    this.scope.usesVarargs = true;
    return { type: "varargs" };
  }

  /** Parses a variable or an expression in parentheses, with its fields and calls. */
  protected suffixed(): Expression {
    let expression = this.#primary();
    for (;;) {
      const { line } = this.token;
      if (this.take(".")) expression = this.field(expression, this.name());
      else if (this.take("[")) {
        this.#deepen();
        const key = this.expression();
        this.expect("]");
        this.parts++;
        expression = { type: "index", object: expression, key, line };
      } else if (this.take(":")) {
        const name = this.name();
        expression = { type: "method", object: expression, name, args: this.#arguments(), line };
      } else if (this.token.type === "string" || this.isAt("{") || this.isAt("(")) {
        expression = { type: "call", callee: expression, args: this.#arguments(), line };
      } else return expression;
    }
  }

  #primary(): Expression {
    const { line } = this.token;
    if (this.take("(")) {
      const inner = this.expression();
      this.close(")", "(", line);
      return { type: "first", inner };
    }
    if (this.token.type !== "name") throw this.error("unexpected symbol");
    return this.variable(this.name());
  }

  #arguments(): readonly Expression[] {
    this.parts++;
    this.#deepen();
    const { token } = this;
    if (token.type === "string") {
      this.#next();
      return [{ type: "constant", value: token.text }];
    }
    if (this.isAt("{")) return [this.#table()];
    if (!this.take("(")) throw this.error("function arguments expected");
    if (this.take(")")) return [];
    const args = this.expressions();
    this.close(")", "(", token.line);
    return args;
  }

  #table(): Expression {
    const { line } = this.token;
    this.expect("{");
    const fields: { readonly key: Expression | undefined; readonly value: Expression }[] = [];
    while (!this.isAt("}")) {
      this.parts++;
      if (this.take("[")) {
        const key = this.expression();
        this.expect("]");
        this.expect("=");
        fields.push({ key, value: this.expression() });
      } else if (this.token.type === "name" && this.#isFollowedBy("=")) {
        const key: Expression = { type: "constant", value: this.name() };
        this.expect("=");
        fields.push({ key, value: this.expression() });
      } else fields.push({ key: undefined, value: this.expression() });
      if (!this.take(",") && !this.take(";")) break;
    }
    this.close("}", "{", line);
    const last = fields.at(-1);
    const isOpen = last?.key === undefined && last !== undefined && isOpenExpression(last.value);
    return {
      type: "table",
      fields: isOpen ? fields.slice(0, -1) : fields,
      last: isOpen ? (last.value as OpenExpression) : undefined,
      line,
    };
  }

  #isFollowedBy(text: string): boolean {
    this.#ahead ??= this.#tokens.next();
    return this.#ahead.type === "symbol" && this.#ahead.text === text;
  }
}
