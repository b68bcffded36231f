/**
 * Runs Lua 5.1 scripts deterministically, so that every replica gets the same result: without a clock or true
 * randomness, within limits, and with the same order of `pairs` everywhere. Scripts cannot change global variables, so
 * nothing passes from one run to the next.
 */
import type { Budget } from "@quipu/core";
import { type LibraryFunction, libraryOf } from "./arguments.ts";
import { baseFunctions, ipairsOf, pairsOf } from "./base-library.ts";
import { bitFunctions } from "./bit-library.ts";
import { compile } from "./compiler.ts";
import { jsonFunctions } from "./json-library.ts";
import { type LuaLimits, luaLimits } from "./limits.ts";
import { mathConstants, mathFunctions, RandomNumbers } from "./math-library.ts";
import { parseScript } from "./parser.ts";
import { Runtime, stringOf } from "./runtime.ts";
import { stringFunctions } from "./string-library.ts";
import { structFunctions } from "./struct-library.ts";
import { tableFunctions } from "./table-library.ts";
import { jsonNull, LuaTable, type LuaFunction, type Value } from "./table.ts";
import { noValues } from "./value.ts";

export class Interpreter {
  readonly runtime: Runtime;
  readonly globals: LuaTable = new LuaTable();
  readonly #random = new RandomNumbers();

  /** `chunk` is the name of scripts in error messages. */
  constructor(chunk: string, budget: Budget, limits: LuaLimits = luaLimits) {
    this.runtime = new Runtime(chunk, budget, limits);
    const { runtime, globals } = this;
    libraryOf(runtime, baseFunctions, globals);
    libraryOf(runtime, { pairs: pairsOf(globals.get("next")), ipairs: ipairsOf(runtime) }, globals);
    this.addLibrary("string", libraryOf(runtime, stringFunctions, runtime.strings));
    this.addLibrary("table", libraryOf(runtime, tableFunctions));
    const math = libraryOf(runtime, mathFunctions(this.#random));
    for (const [name, value] of Object.entries(mathConstants)) math.set(name, value);
    this.addLibrary("math", math);
    this.addLibrary("bit", libraryOf(runtime, bitFunctions));
    this.addLibrary("struct", libraryOf(runtime, structFunctions));
    const json = libraryOf(runtime, jsonFunctions);
    json.set("null", jsonNull);
    this.addLibrary("cjson", json);
    globals.set("_G", globals);
    globals.set("_VERSION", "Lua 5.1");
    const metatable = new LuaTable();
    const missing: LibraryFunction = ([, name]) => {
      const text = stringOf(runtime.textOf(name)) ?? "";
      throw runtime.error(`Script attempted to access nonexistent global variable '${text}'`);
    };
    libraryOf(runtime, { __index: missing }, metatable);
    metatable.isReadOnly = true;
    globals.metatable = metatable;
    globals.isReadOnly = true;
    runtime.stringMetatable.isReadOnly = true;
  }

  addLibrary(name: string, library: LuaTable): void {
    library.isReadOnly = true;
    this.globals.set(name, library);
  }

  /** Compiles a script, and calls `onToken` for each of its tokens. Throws LuaError if it has a syntax error. */
  compile(source: string, onToken?: () => void): LuaFunction {
    return compile(parseScript(source, this.runtime.chunk, onToken), this.runtime, this.globals);
  }

  /**
   * Runs a compiled script. `seed` seeds its random numbers, and must be the same on every replica. Throws LuaError,
   * LuaLimitError or OutOfSteps.
   */
  run(script: LuaFunction, seed: number = 0): readonly Value[] {
    this.runtime.reset();
    this.#random.seed(seed);
    return script(noValues);
  }
}
