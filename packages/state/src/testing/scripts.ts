/** Makes calls of scripts, for tests and benchmarks. */
import { Budget } from "@quipu/core";
import { bytesOfString, Interpreter, type LuaTable } from "@quipu/lua";
import { ok } from "@quipu/tables/common/outcome";
import type { ScriptCall } from "@quipu/tables/scripts/script-store";
import { redisLibrary } from "../scripts/redis-library.ts";
import { sha1 } from "../scripts/sha1.ts";
import { bytesOf } from "./text.ts";

/** The fields of EVAL and EVAL_RO. */
export function scriptOf(text: string, keys: readonly string[] = [], args: readonly string[] = []): ScriptCall {
  const source = bytesOf(text);
  return { database: 0, keys: keys.map(bytesOf), args: args.map(bytesOf), hash: sha1(source), source };
}

/**
 * Returns an expression for each function that Quipu gives to scripts. The functions of libraries are discovered, not
 * listed by hand.
 */
export function libraryFunctionNames(): readonly string[] {
  const lua = new Interpreter("", new Budget(0));
  lua.addLibrary(
    "redis",
    redisLibrary(lua.runtime, {
      apply: () => ok,
      database: () => 0,
      featureLevel: () => 0,
      timeUs: () => 0,
      bytesOf: bytesOfString,
    }),
  );
  const names = ["ipairs({})", "('abc'):gmatch('.')", "getmetatable(_G).__index"];
  const visit = (table: LuaTable, prefix: string): void => {
    for (let entry = table.next(undefined); entry; entry = table.next(entry[0])) {
      const [name, value] = entry as [string, unknown];
      if (typeof value === "function") names.push(prefix + name);
      else if (typeof value === "object" && value !== lua.globals) visit(value as LuaTable, `${name}.`);
    }
  };
  visit(lua.globals, "");
  return names;
}
