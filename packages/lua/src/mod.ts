/** An interpreter of Lua 5.1 for replicated scripts: it has no clock and no randomness, and counts its steps. Pure. */
export { type LibraryFunction, libraryOf } from "./arguments.ts";
export { Interpreter } from "./interpreter.ts";
export { formatGeneral, numberOfText, textOfInteger } from "./number.ts";
export { errorSteps, fractionSteps, Runtime } from "./runtime.ts";
export { type LuaFunction, LuaTable, type Value } from "./table.ts";
export { bytesOfString, LuaError, LuaLimitError, textOfC } from "./value.ts";
