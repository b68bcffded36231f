/** A program that runs the deepest scripts that Quipu accepts, and prints their replies. It ends at a host's error. */
import { CounterMachine } from "../../src/machine/machine.ts";
import { scriptOf } from "../../src/testing/scripts.ts";
import { textOf } from "../../src/testing/text.ts";

const machine = new CounterMachine({ requestStepsMax: 100_000_000 });

function replyTo(source: string): string {
  const outcome = machine.read({ type: "readScript", ...scriptOf(source) });
  return outcome.type === "bytes" ? textOf(outcome.value) : JSON.stringify(outcome);
}

/** Ways to put an expression, or the statement `return X`, one or many levels deeper. */
const wrappers: readonly string[] = [
  ...[
    "(X)",
    "-(X)",
    "1+(X)",
    "id(X)",
    "id(1,2,X)",
    "id{X}",
    "({X})[1]",
    "({k=X}).k",
    "t[X]",
    "t:m(1,2,X,3)",
    "''..(X)",
  ],
  ...[`(X${"+1".repeat(30)})`, `(X${" and 1".repeat(30)})`, `(X)${".k".repeat(30)}`, `(X)${"()".repeat(30)}`],
  "(function() return X end)()",
  "(function() for i = 1, 1 do local a, b = 1, 2 for k in pairs{1} do a, b = 1, X end end end)()",
];

/** Ways from the function `f` back into it. */
const recursions: readonly string[] = [
  "f()",
  "assert(pcall(f))",
  "assert(xpcall(error, f))",
  "('a'):gsub('a', f)",
  "('a'):gsub('a', setmetatable({}, {__index = f}))",
  "table.sort({1, 2}, f)",
  "table.foreach({1}, f)",
  "tostring(setmetatable({}, {__tostring = f}))",
  "setmetatable({}, {__call = f})()",
  "setmetatable({}, {__concat = f}) .. 1",
  "setmetatable({}, {__add = f}) + 1",
];

/** Each call also runs the deepest pattern, so the last one does it on top of all others. */
function recursive(expression: string): string {
  return `local t, pattern = {}, ('a?'):rep(199) local text = ('a'):rep(199)
    function t.m(_, x) return x end local function id(x) return x end
    local function f() text:find(pattern) return (${expression}) end return f()`;
}

const replies: string[] = recursions.map((call) => replyTo(recursive(call)));
for (const wrapper of wrappers) {
  let [expression, reply] = ["f()", ""];
  for (let levels = 1; levels <= 256 && !reply.includes("syntax levels"); levels++) {
    expression = wrapper.replace("X", () => expression);
    if (levels > 4 && levels % 32 !== 0) continue;
    reply = replyTo(recursive(expression));
    replies.push(reply);
  }
}
for (const head of ["for i = 1, 1 do", "for k in pairs{1} do", "if f then", "while f do"]) {
  replies.push(replyTo(`local function f() ${`${head} local a `.repeat(40)} f() ${"end ".repeat(40)} end f()`));
}
replies.push(
  ...[
    "cjson.decode(('['):rep(999))",
    `cjson.decode(('{"k":'):rep(999))`,
    "cjson.encode(list)",
    "cjson.encode(map)",
  ].map((call) =>
    replyTo(`local list, map = {}, {} list[1], map.k = list, map
      local function f(n) if n == 0 then ${call} end f(n - 1) end f(40)`),
  ),
  // The order function is called from the deepest part of a sort.
  replyTo(`local function f() local t, n = {('x'):rep(512):byte(1, -1)}, 0
    table.sort(t, function() n = n + 1 if n == 1100 then f() end end) end f()`),
  replyTo("local t = {} for i = 1, 999 do t = {map = {t}} end return t").slice(-40),
);
process.stdout.write(JSON.stringify(replies));
