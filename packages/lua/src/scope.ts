/** The local variables that the parser knows where it is, in the present function and those around it. */
import type { Local, Outer, Target } from "./syntax.ts";

/** Lua's LUAI_MAXUPVALUES and LUAI_MAXVARS. */
const outersMax = 60;
const localsMax = 200;

export class FunctionScope {
  readonly around: FunctionScope | undefined;
  readonly hasVarargs: boolean;
  readonly outers: Outer[] = [];
  /** Visible ones, the newest last. */
  readonly #visible: Local[] = [];
  /** Those of this function and of all around it, by name: a search must not take longer if there are many. */
  readonly #byName: Map<string, { readonly local: Local; readonly scope: FunctionScope }[]>;
  /** Places in {@link FunctionScope.outers}. */
  readonly #outerPlaces = new Map<Local, number>();
  readonly #blocks: number[] = [];
  frameSize = 0;
  /** Loops around the present statement. */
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

  /** The variable is visible from the next {@link show} on. */
  create(name: string): Local {
    return { name, place: this.frameSize++, isShared: false };
  }

  /** Undefined: there are too many. Otherwise the number of variables. */
  show(locals: readonly Local[]): number | undefined {
    for (const local of locals) {
      this.#visible.push(local);
      const alike = this.#byName.get(local.name);
      if (alike === undefined) this.#byName.set(local.name, [{ local, scope: this }]);
      else alike.push({ local, scope: this });
    }
    return this.#visible.length > localsMax ? undefined : this.#visible.length;
  }

  /** Undefined: it is a global variable. Null: the function uses too many variables of others. */
  find(name: string): Extract<Target, { readonly type: "local" | "outer" }> | undefined | null {
    const found = this.#byName.get(name)?.at(-1);
    if (found === undefined) return undefined;
    if (found.scope === this) return { type: "local", local: found.local };
    const place = this.#outerPlace(found.local, found.scope);
    return place === null ? null : { type: "outer", name, place };
  }

  /** `owner`: a function around this one. Each function between them passes the variable on. */
  #outerPlace(local: Local, owner: FunctionScope): number | null {
    const known = this.#outerPlaces.get(local);
    if (known !== undefined) return known;
    const around = this.around as FunctionScope;
    const place = around === owner ? local.place : around.#outerPlace(local, owner);
    if (place === null || this.outers.length === outersMax) return null;
    local.isShared = true;
    this.#outerPlaces.set(local, this.outers.length);
    return this.outers.push({ name: local.name, from: around === owner ? "frame" : "outer", place }) - 1;
  }
}
