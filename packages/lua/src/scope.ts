/** The local variables that are in scope at the parser's position, in the current function and those around it. */
import type { Local, Outer, Target } from "./syntax.ts";

/** Lua's LUAI_MAXUPVALUES and LUAI_MAXVARS. */
const outersMax = 60;
const localsMax = 200;

export class FunctionScope {
  readonly around: FunctionScope | undefined;
  readonly hasVarargs: boolean;
  readonly outers: Outer[] = [];
  /** The visible variables, the newest last. */
  readonly #visible: Local[] = [];
  /** The visible variables of this function and all enclosing ones, by name, so that a lookup takes constant time. */
  readonly #byName: Map<string, { readonly local: Local; readonly scope: FunctionScope }[]>;
  /** The index of each variable in {@link FunctionScope.outers}. */
  readonly #outerIndexes = new Map<Local, number>();
  readonly #blocks: number[] = [];
  frameSize = 0;
  usesVarargs = false;
  /** The number of loops around the current statement. */
  loops = 0;

  constructor(around: FunctionScope | undefined, hasVarargs: boolean) {
    this.around = around;
    this.#byName = around === undefined ? new Map() : around.#byName;
    this.hasVarargs = hasVarargs;
  }

  openBlock(): void {
    this.#blocks.push(this.#visible.length);
  }

  closeBlock(): void {
    for (const { name } of this.#visible.splice(this.#blocks.pop() ?? 0)) this.#byName.get(name)?.pop();
  }

  /** Creates a variable. It becomes visible when it is passed to {@link show}. */
  create(name: string): Local {
    return { name, index: this.frameSize++, isShared: false };
  }

  /** Makes variables visible. Returns the number of visible variables, or undefined if there are too many. */
  show(locals: readonly Local[]): number | undefined {
    for (const local of locals) {
      this.#visible.push(local);
      const alike = this.#byName.get(local.name);
      if (alike === undefined) this.#byName.set(local.name, [{ local, scope: this }]);
      else alike.push({ local, scope: this });
    }
    return this.#visible.length > localsMax ? undefined : this.#visible.length;
  }

  /**
   * Resolves a name. Returns undefined for a global variable, and null if the function uses too many variables of
   * enclosing functions.
   */
  find(name: string): Extract<Target, { readonly type: "local" | "outer" }> | undefined | null {
    const found = this.#byName.get(name)?.at(-1);
    if (found === undefined) return undefined;
    if (found.scope === this) return { type: "local", local: found.local };
    const index = this.#outerIndex(found.local, found.scope);
    return index === null ? null : { type: "outer", name, index };
  }

  /**
   * Returns the index of a variable of `owner`, an enclosing function. Each function in between passes the variable on.
   */
  #outerIndex(local: Local, owner: FunctionScope): number | null {
    const known = this.#outerIndexes.get(local);
    if (known !== undefined) return known;
    const around = this.around as FunctionScope;
    const index = around === owner ? local.index : around.#outerIndex(local, owner);
    if (index === null || this.outers.length === outersMax) return null;
    local.isShared = true;
    this.#outerIndexes.set(local, this.outers.length);
    return this.outers.push({ name: local.name, from: around === owner ? "frame" : "outer", index }) - 1;
  }
}
