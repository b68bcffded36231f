/**
 * No script reaches an error or a limit of the host: it would not be the same on every replica
 * (docs/design/state-machine.md#step-budget).
 */
import { execFileSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import { LuaTable } from "@quipu/lua";
import { build, stop } from "esbuild";
import { expect, test, vi } from "vitest";
import { CounterMachine } from "../src/machine/machine.ts";
import { libraryFunctionNames, scriptOf } from "../src/testing/scripts.ts";
import { textOf } from "../src/testing/text.ts";

function replyTo(source: string, machine = new CounterMachine(), ...args: string[]): string {
  const outcome = machine.read({ type: "readScript", ...scriptOf(source, ["k"], args) });
  return outcome.type === "bytes" ? textOf(outcome.value) : outcome.type === "error" ? outcome.code : "";
}

const oddValues: readonly string[] = [
  ...["nil", "false", "0", "-1", "0.5", "2^31", "-2^63", "1/0", "0/0", "''", "'k'", "'%'", "'(%1'", "'%99.99g%c%q'"],
  ...[
    "'constructor'",
    "'get'",
    "{}",
    "{1, nil, 'a', {}}",
    "_G",
    "cjson.null",
    "'!i0c0ds'",
    "pcall",
    "function(...) return ... end",
  ],
  "setmetatable({}, {__index = error, __tostring = next, __call = 1, __lt = type, __metatable = 0/0})",
];

test("no library function throws an error of the host, whatever its arguments", () => {
  const names = libraryFunctionNames();
  expect(names.length).toBeGreaterThan(65);
  const machine = new CounterMachine({ requestStepsMax: 20_000 });
  // Errors with stack traces would take most of the time.
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = 0;
  try {
    const makers = oddValues.map((value) => `function() return ${value} end`).join(", ");
    for (const name of names) {
      const source = `local f, makers, args = ${name}, {${makers}}, {}
        for i = 1, #ARGV do args[i] = makers[ARGV[i] + 1]() end return {f(unpack(args, 1, #ARGV))}`;
      const call = scriptOf(source, ["k"]);
      const run = (...numbers: number[]): void => {
        const args = numbers.map((number) => new TextEncoder().encode(`${number % oddValues.length}`));
        try {
          machine.read({ type: "readScript", ...call, args });
        } catch (error) {
          const shown = numbers.map((number) => oddValues[number % oddValues.length]).join(", ");
          expect.fail(`${name} with (${shown}): ${String(error)}`);
        }
      };
      run();
      for (let first = 0; first < oddValues.length; first++) {
        run(first);
        // All pairs of any two of the first three places occur.
        for (let second = 0; second < oddValues.length; second++) {
          run(...[first, second, first + second, 3 * first + second].slice(0, second % 4 === 0 ? 4 : 3));
        }
      }
    }
  } finally {
    Error.stackTraceLimit = stackTraceLimit;
  }
});

test("the deepest scripts need less than half of the stack, in a process without a compiler", async () => {
  // The process of `buildSync` would belong to a thread, and nobody would wait for its end.
  const built = await build({
    entryPoints: [fileURLToPath(new URL("support/deep-scripts.ts", import.meta.url))],
    conditions: ["@quipu/source"],
    bundle: true,
    write: false,
  });
  await stop();
  const [program] = built.outputFiles;
  // The usual stack has 984 KiB.
  const flags = ["--jitless", "--stack-size=490"];
  const output = execFileSync(process.execPath, flags, { input: program?.text, encoding: "utf8", stdio: "pipe" });
  const replies = JSON.parse(output) as readonly string[];
  expect(replies.length).toBeGreaterThan(100);
  expect(replies.filter((reply) => !/stack overflow|too many syntax levels|lua stack limit/.test(reply))).toEqual([]);
});

test("ordinary recursion goes 200 calls deep", () => {
  expect(replyTo("local function f(n) if n == 0 then return 0 end return 1 + f(n - 1) end return f(200)")).toBe(
    ":200\r\n",
  );
});

test("a template of gsub cannot make a string that is too long for the host", () => {
  expect(replyTo("return (('a'):rep(1e5):gsub('.+', ('%0'):rep(1e4)))")).toContain("allocates more than");
});

test("names of JavaScript's objects are no operators", () => {
  expect(replyTo("local constructor, a = 1, 2 constructor = a return constructor")).toBe(":2\r\n");
});

test("an error of the host is not turned into a reply", () => {
  const broken = vi.spyOn(LuaTable.prototype, "highestNumber").mockImplementation(() => {
    throw new RangeError("Maximum call stack size exceeded");
  });
  expect(() => replyTo("return pcall(table.maxn, {})")).toThrow(RangeError);
  broken.mockRestore();
});
