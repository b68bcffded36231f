/** Lua 5.1 as Redis has it: the language, its limits, and the same results on every replica. */
import { readFileSync } from "node:fs";
import { Budget } from "@quipu/core";
import { type LuaLimits, luaLimits } from "../src/limits.ts";
import { Interpreter, LuaTable, type Value } from "../src/mod.ts";
import { describe, expect, test } from "vitest";
import { luaSnippets, printable, showing } from "@quipu/testkit/fixtures/lua-snippets";

type Limits = Partial<LuaLimits> & { readonly steps?: number };

function interpreter({ steps = 1_000_000, ...limits }: Limits = {}): Interpreter {
  return new Interpreter("user_script", new Budget(steps), { ...luaLimits, ...limits });
}

function run(source: string, limits: Limits = {}, seed: number = 0): readonly Value[] {
  const lua = interpreter(limits);
  return lua.run(lua.compile(source), seed);
}

function messageOf(source: string, limits: Limits = {}): string {
  try {
    return `no error: ${run(source, limits).length} results`;
  } catch (error) {
    return error instanceof Error ? error.message : "";
  }
}

describe("Lua", () => {
  test("answers as in Redis", () => {
    const lua = interpreter({ steps: 100_000_000 });
    const snippets = luaSnippets(readFileSync(new URL("../testdata/lua-in-redis.txt", import.meta.url), "latin1"));
    expect(snippets.length).toBeGreaterThan(350);
    const replyTo = (source: string): string => {
      try {
        const [text] = lua.run(lua.compile(showing(source)));
        return typeof text === "string" ? printable(text) : "";
      } catch (error) {
        return `-ERR Error compiling script (new function): ${printable((error as Error).message)}`;
      }
    };
    expect(snippets.map(({ source }) => ({ source, reply: replyTo(source) }))).toEqual(snippets);
  });

  test("names the line of an error", () => {
    expect(messageOf("local a = {}\n\nlocal b = a.b.c")).toBe(
      "user_script:3: attempt to index field 'b' (a nil value)",
    );
    expect(messageOf("local s = [[\n\n]] --[[\n]]\n)")).toBe("user_script:5: unexpected symbol near ')'");
    expect(messageOf("if true then\nreturn 1\n")).toBe(
      "user_script:3: 'end' expected (to close 'if' at line 1) near '<eof>'",
    );
    expect(messageOf("local function f()\nerror('here')\nend\nf()")).toBe("user_script:2: here");
    expect(messageOf("local function f()\nerror('there', 2)\nend\nf()")).toBe("user_script:4: there");
  });

  test("goes through tables in the order in which keys were added", () => {
    const source = `
      local t = {z = 1, a = 2, 10, 20}
      t.m = 3; t.a = nil; t.b = 4; t.a = 5
      local s = ''
      for k, v in pairs(t) do s = s .. k .. v .. ' ' end
      return s`;
    expect(run(source)).toEqual(["110 220 z1 a5 m3 b4 "]);
  });

  test("keeps the order of keys when many were removed", () => {
    const source = `
      local t = {}
      for i = 1, 100 do t['k' .. i] = i end
      for i = 1, 95 do t['k' .. i] = nil end
      t.last = 101
      local s = ''
      for k, v in pairs(t) do s = s .. k .. '=' .. v .. ' ' end
      return s`;
    expect(run(source)).toEqual(["k96=96 k97=97 k98=98 k99=99 k100=100 last=101 "]);
  });

  test("numbers tables and functions, instead of showing addresses", () => {
    const source = "local a, b = {}, {} return tostring(a), tostring(b), tostring(a), tostring(print == nil)";
    expect(messageOf(source)).toContain("nonexistent global variable 'print'");
    const names = ["table: 0x000000000001", "function: 0x000000000002", "table: 0x000000000001"];
    expect(run("local a = {} return tostring(a), tostring(type), tostring(a)")).toEqual(names);
  });

  test("has the same random numbers for the same seed", () => {
    const source = "return math.random(1000), math.random(1000), math.random()";
    expect(run(source, {}, 7)).toEqual(run(source, {}, 7));
    expect(run(source, {}, 7)).not.toEqual(run(source, {}, 8));
    // The first numbers of lrand48 after srand48(0).
    expect(run("return math.random(1, 1000), math.random(1, 1000)")).toEqual([171, 750]);
  });

  test("passes nothing from one run to the next", () => {
    const lua = interpreter();
    for (const source of [
      "x = 1",
      "string.x = 1",
      "_G.x = 1",
      "getmetatable('').__index.x = 1",
      "table.insert(math, 1)",
    ]) {
      const script = lua.compile(source);
      expect(() => lua.run(script), source).toThrow("Attempt to modify a readonly table");
    }
    const counting = lua.compile("local n = 0 local f = function() n = n + 1 return n end f() return f()");
    expect([lua.run(counting), lua.run(counting)]).toEqual([[2], [2]]);
  });
});

describe("strings of Lua", () => {
  test("finds texts that begin like themselves", () => {
    for (const [text, wanted, from] of [
      ["aabaabaaab", "aabaaab", 1],
      ["aaaaab", "aaab", 1],
      ["abababac", "babac", 2],
      ["abab", "ab", 2],
      ["abab", "abc", 1],
      ["ab", "ab", 3],
    ] as const) {
      const at = text.indexOf(wanted, from - 1);
      const expected = at < 0 ? [undefined] : [at + 1, at + wanted.length];
      expect(run(`return ('${text}'):find('${wanted}', ${from}, true)`), `${text} ${wanted}`).toEqual(expected);
    }
  });

  test("replaces matches by templates", () => {
    expect(run("return ('ab cd'):gsub('(%w)(%w)', '%2%1%%%0%x')")).toEqual(["ba%abx dc%cdx", 2]);
    expect(run("return ('aXb'):upper(), ('aXb'):lower(), ('aXb'):reverse(), ('\\228'):upper()")).toEqual([
      "AXB",
      "axb",
      "bXa",
      "\xe4",
    ]);
    expect(run("return ('%.99g'):format(0.5)")).toEqual(["0.5"]);
  });
});

describe("limits of Lua", () => {
  const endless = [
    "while true do end",
    "repeat until false",
    "for i = 1, 1e18 do end",
    "for i = 1, 2, 0 do end while true do end",
    "local function f() return f() end while true do pcall(f) end",
    "while true do pcall(error, 'x') end",
    "return pcall(function() while true do end end)",
    "return ('a'):rep(30):match(('a*'):rep(30) .. 'b')",
    "local t = {} for i = 1, 1e9 do t[i] = i end",
    "table.insert({}, -2e9, 1)",
    "for k in function() return 1 end do end",
    "local t = {} for i = 1, 5000 do t[i] = i end while true do unpack(t) end",
    "local t = {} for i = 1, 5000 do t[i] = i end while true do table.maxn(t) end",
    "local a, b = ('x'):rep(1e6), ('x'):rep(1e6) while a <= b do end",
    "local a, b = ('x'):rep(1e6), ('x'):rep(1e6) while a == b do end",
    "local a, b = ('x'):rep(1e6), ('x'):rep(1e6) local t = {[a] = 1} while t[b] do end",
    "local s = ('1'):rep(1e5) .. 'x' while true do tonumber(s) end",
    "local t = {} for i = 1, 1000 do t[i] = i end while true do table.sort(t) end",
    "local s = ('x'):rep(1e6) while true do s:find('y', 1, true) end",
    "local s, x = ('a'):rep(1e5), ('a'):rep(2e4) while true do s:find(x .. 'b' .. x, 1, true) end",
    "return ('a'):rep(1e6):upper()",
    "return ('a'):rep(1e6):reverse()",
    "return ('%%'):rep(1e6):format()",
    "return ('a'):rep(1e6):gsub('', '')",
    "return ('a'):rep(100):gsub('(b*)', ('%1'):rep(1e5))",
    "return ('a'):rep(1e6):find('a*b')",
    "local t = {k = 1} for i = 1, 2e3 do t[-i] = 1 end for i = 1, 2e3 do t[-i] = nil end while true do next(t, 'k') end",
    "while true do local s = 0.1 .. '' end",
    "while true do local t = {} end",
    "local function f() return f() end f()",
    "local t = {} for i = 1, 40 do t = {t, t} end return cjson.encode(t)",
    "return cjson.encode(('/'):rep(1e5))",
    "return cjson.decode('[' .. ('1,'):rep(5e4))",
    "return struct.pack(('x'):rep(1e5))",
  ];
  test.each(endless)("%s: ends after a number of steps", (source) => {
    expect(messageOf(source, { steps: 100_000 })).toBe("the request has no steps left");
  });

  const long = [
    "return ('x'):rep(1e9)",
    "local s = 'x' while true do s = s .. s end",
    "return pcall(string.rep, 'x', 1e9)",
    "return ('x'):rep(1e5):gsub('x', ('y'):rep(1e5))",
    "local t = {} for i = 1, 1000 do t[i] = ('x'):rep(1000) end while true do table.concat(t) end",
    "while true do local s = ('%99d'):format(1) end",
    "local s = ('x'):rep(1e5) while true do s = s:upper() end",
  ];
  test.each(long)("%s: ends after a number of bytes", (source) => {
    expect(messageOf(source, { bytes: 2_000_000, steps: 10_000_000 })).toBe(
      "the script allocates more than 2000000 bytes of strings",
    );
  });

  test("numbers with the same hash in Node.js do not slow a table down", () => {
    // Undoes what V8 does with an integer, so that the last 15 bits of each hash are 0.
    const inverse = (factor: number): number => {
      let found = 1;
      for (let turn = 0; turn < 6; turn++) found = Math.imul(found, 2 - Math.imul(factor, found));
      return found;
    };
    const unshifted = (hash: number, bits: number): number => {
      let found = hash;
      for (let turn = 0; turn < 32; turn += bits) found = hash ^ (found >>> bits);
      return found;
    };
    const keys = Array.from({ length: 20_000 }, (_, index) => {
      const last = unshifted(Math.imul(unshifted(index << 15, 16), inverse(2057)), 4);
      return Math.imul(unshifted(Math.imul(last, inverse(5)), 12) + 1, inverse(32_767));
    });
    const cpuMs = (run: () => void): number => {
      const before = process.cpuUsage();
      run();
      const { user, system } = process.cpuUsage(before);
      return (user + system) / 1000;
    };
    const table = new LuaTable();
    const ofTable = cpuMs(() => {
      for (const key of keys) table.set(key, key);
    });
    const ofMap = cpuMs(() => new Map(keys.map((key) => [key, key])));
    expect(table.get(keys[5])).toBe(keys[5]);
    // If a later version of Node.js hashes numbers in another way, this compares two fast things.
    expect(ofTable).toBeLessThan(Math.max(200, ofMap / 2));
  });

  /**
   * A step takes some ten nanoseconds. These took seconds to hours, because something in them cost too few steps, or
   * none.
   */
  const slow = [
    "local s, x = ('a'):rep(1e6), ('a'):rep(2e5) return s:find(x .. 'b' .. x, 1, true)",
    "return #('aA'):rep(5e6):upper()",
    "return #('aA'):rep(5e6):reverse()",
    "return #('a'):rep(5e6):gsub('', '')",
    "return ('a'):rep(1000):gsub('(b*)', ('%1'):rep(1e5))",
    "return #{unpack({}, 2^60, 2^60 + 1000)}",
  ];
  test("ends each script soon", () => {
    const before = process.cpuUsage();
    for (const source of slow) messageOf(source);
    const { user, system } = process.cpuUsage(before);
    expect((user + system) / 1000).toBeLessThan(2_000);
  });

  test("refuses a syntax tree that is too deep", () => {
    const deep = 5_000;
    const sources = [
      `return ${"(".repeat(deep)}1${")".repeat(deep)}`,
      `return ${"-".repeat(deep).replaceAll("-", "- ")}x`,
      `return 1${" + 1".repeat(deep)}`,
      `return ${"{".repeat(deep)}${"}".repeat(deep)}`,
      `${"do ".repeat(deep)}${"end ".repeat(deep)}`,
      `return 'a'${" .. 'a'".repeat(deep)}`,
      `local t = {} return t${".x".repeat(deep)}`,
      `return ${"function() return ".repeat(deep)}1${" end".repeat(deep)}`,
      `t = {} function t${".x".repeat(100 * deep)}() end`,
    ];
    for (const source of sources) expect(messageOf(source), source.slice(0, 30)).toContain("too many syntax levels");
    expect(messageOf(`local a${",a".repeat(6 * deep)}`)).toContain("too many local variables");
  });

  test("ends recursion long before the stack of the process does", () => {
    const nested = (inner: string): string => `${"(1 + ".repeat(90)}${inner}${")".repeat(90)}`;
    const recursions = [
      "local function f() return 1 + f() end return f()",
      `local function f() return ${nested("f()")} end return f()`,
      "local t = setmetatable({}, {__index = function(t, k) return t[k .. 'x'] end}) return t.a",
      "local function f() return pcall(f) end return select('#', f())",
      "local function f(s) return (s:gsub('.', f)) end return f('a')",
      "local t = setmetatable({}, {}) getmetatable(t).__tostring = function() return tostring(t) end return tostring(t)",
      "local function f(a, b) table.sort({1, 2, 3}, f) return a < b end return f(1, 2)",
      // Without a function of the script.
      "local t = {} for i = 1, 5000 do t = {[t] = table.foreach} end return table.foreach(t, table.foreach)",
      "local t = {} setmetatable(t, {__tostring = tostring}) return tostring(t)",
      "local t = {} for i = 1, 1200 do t[i] = pcall end return pcall(unpack(t))",
    ];
    // As if much of the stack were in use already.
    const deeper = (levels: number, source: string): string =>
      levels === 0 ? messageOf(source) : deeper(levels - 1, source);
    for (const source of recursions) expect(deeper(3_000, source), source).toMatch(/stack overflow|^no error/);
  });
});
