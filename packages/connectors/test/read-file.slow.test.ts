/** A file as people save it gives the same records as a clean one, or a message with the line and the cause. */
import { writeFileSync } from "node:fs";
import path from "node:path";
import { testSeed } from "@quipu/processes/testing";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { parse } from "csv-parse/sync";
import fc from "fast-check";
import { expect, test } from "vitest";
import { csvHeader, writeCsvRow } from "../src/import-export/csv-format.ts";
import { InputFile, lineBytesMax } from "../src/import-export/input-file.ts";
import { checkFile, readRecords } from "../src/import-export/read-file.ts";
import { Report } from "../src/import-export/report.ts";

const file = path.join(temporaryDirectory(), "input");
const textOf = (bytes) => (bytes === undefined ? undefined : Buffer.from(bytes).toString());

/** Returns the entries of a file, or its problems. */
async function read(content, format = "csv", isVerbatim) {
  writeFileSync(file, content);
  return await InputFile.with(file, async (input) => {
    const report = new Report();
    await checkFile({ input, format, isVerbatim }, report);
    if (report.badLineCount > 0) return report.badLines.map(({ line, why }) => `${line}: ${why}`);
    const entries = [];
    for await (const { record } of readRecords({ input, format, isVerbatim })) {
      const { key, field, value, min, max } = record;
      entries.push({ key: textOf(key), field: textOf(field), value: textOf(value), min, max });
    }
    return entries;
  });
}

const stock = [
  { key: "shirt, blü", value: "12", min: "0", max: null },
  { key: "cap", value: "-3", min: null, max: null },
];

test.each([
  ["clean", 'key,value,min\n"shirt, blü",12,0\ncap,-3,\n'],
  ["semicolons", "key;value;min\r\nshirt, blü;12;0\r\ncap;-3;\r\n"],
  ["tabs", "key\tvalue\tmin\nshirt, blü\t12\t0\ncap\t-3\t"],
  ["capitals and padding", 'KEY ,Value ,"Min"\n"shirt, blü", 12 ,0 \ncap,-3, \n'],
  ["a space after each comma", 'value, key, min\n12, "shirt, blü", 0\n-3, cap, \n'],
  ["CR", 'key,value,min,note\r"shirt, blü",12,0,"a\rb"\rcap,-3,,\r'],
  ["mixed line ends", 'key,value,min\r\n"shirt, blü",12,0\ncap,-3,\r'],
  ["empty rows", '\uFEFF\n,,\nkey,value,min\n\n"shirt, blü",12,0\n,,\n  \ncap,-3,\n\n'],
  ["a title", 'sep=;\nStock, 12" and up;;\n"as of\nMay";;\nkey;value;min\nshirt, blü;12;0\ncap;-3;\n'],
  ["other columns", ',key,"unit\nprice",value,min,tax,store,,\n0,"shirt, blü",1.5,12,0,,,,\n1,cap,,-3,,,\n'],
  ["joined files", '\uFEFFkey,value,min\n"shirt, blü",12,0\n\uFEFFkey,value,min\ncap,-3,\n'],
])("CSV with %s", async (_, text) => {
  expect(await read(text)).toEqual(stock);
});

test.each(["\n", "\r\n", "\r", "\n \n"])("JSON lines that end with %j", async (end) => {
  const lines = ['\uFEFF{"key":"shirt, blü","value":12,"min":0,"note":"\u2028"}', '{"key":"cap","value":"-3"}', ""];
  expect(await read(lines.join(end), "jsonl")).toEqual(stock);
});

test.each([
  "1,200",
  "50.000",
  "1 200",
  "1\u00A0200",
  "1'200",
  "12.0",
  "007",
  "+5",
  "(5)",
  "−5",
  "1.2E+11",
  "$12",
  "12 €",
  "１２",
  "n/a",
  "inf",
])("the value %s is neither a number nor a string", async (value) => {
  const text = `Stock\nkey,value\n"a\r\nb",1\nc,"${value}"\n`;
  expect(await read(text)).toEqual([expect.stringContaining(`5: the value "${value}" is not a plain 64-bit integer`)]);
  expect((await read(text, "csv", true))[1]).toMatchObject({ value });
});

test.each([
  ["a,1,200", "2: it has 3 cells instead of 2"],
  ["a", "2: it has 1 cells instead of 2"],
  ["a,", "2: the value is missing"],
  [",47", "2: the key is missing"],
  ["a ,1", '2: the key "a " is padded'],
  ["a,NULL", '2: the value "NULL"'],
  ["a,#N/A", '2: the value "#N/A"'],
  ["a,9223372036854775808", "2: the value"],
  ["a,1\nb,1\na,1", "4: a is already on line 2"],
  ['a,1\n"b,2\nc,3\n"d",4', "3: a quote is not closed"],
  ['12" pipe,1', "2: a cell has a quote inside"],
])("the rows %j are refused", async (rows, problem) => {
  expect(await read(`key,value,\n${rows}\n`)).toEqual([expect.stringContaining(problem)]);
});

test.each([
  ['{"key":"a","value":1,"Min":0}', 'the property "Min" is unknown; call it min'],
  ['{"key":"a","value":1,"min":5,"max":2}', "min is 5, which is above max"],
  ['{"key":"a","value":1,"expiresAtMs":1798761600}', "looks like seconds"],
  ['{"rule":"a","properties":"MAX 50.000"}', "properties: value is not an integer"],
  ['{"key":"a","properties":"MINI 0"}', "MINI is not a property"],
  ['[{"key":"a","value":1}]', "one object on each line"],
])("the JSON line %s is refused", async (line, problem) => {
  expect(await read(`\n${line}`, "jsonl")).toEqual([expect.stringMatching(`^2: .*${problem}`)]);
});

test.each([
  ["Minimum", "min"],
  ["max qty", "max"],
  ["maxSeats", "max"],
  ["mxa", "max"],
  ["expires", "expiresAtMs"],
  ["TTL", "expiresAtMs"],
  ["feild", "field"],
])("the column %s is not ignored", async (name, meant) => {
  await expect(read(`Title\nkey,value,${name}\na,1,2\n`)).rejects.toThrow(
    `line 2: the column "${name}" is unknown; call it ${meant}`,
  );
});

test.each([
  ["a sorted file", "cap,3\nkey,value\nshirt,12\n", "1: it looks like a row, but the header is on line 2"],
  ["a comma in a number", "key,value,max\ncap,1,200,\n", "2: it has 4 cells instead of 3"],
  ["text with a bound", "key,value,min\ncap,about 12,0\n", '2: the value "about 12" has bounds'],
  ["joined files in two orders", "key,value\ncap,3\nvalue,key\n12,shirt\n", "3: this header differs"],
])("%s is not misread", async (_, text, problem) => {
  expect(await read(text)).toEqual([expect.stringContaining(problem)]);
});

test.each([
  ["'=a", "1"],
  ["a", "'007"],
  ["a", "'"],
  ["a", " 12"],
  ["a", "1.5"],
  ["a", ""],
  ["", "1"],
  ["a ", "1"],
  [" ", " "],
])("key %j and value %j in an export of 1.0.0 need --verbatim", async (key, value) => {
  const text = `${csvHeader}${key},${value},,,,,,\n`;
  expect(await read(text)).toEqual([expect.stringContaining("--verbatim")]);
  expect(await read(text, "csv", true)).toMatchObject([{ key, value }]);
});

test("a mark without quotes counts under another header, or on request", async () => {
  expect(await read("key,value\n'=a,'007")).toMatchObject([{ key: "=a", value: "007" }]);
  expect(await read(`${csvHeader}'=a,'007,,,,,,`, "csv", false)).toMatchObject([{ key: "=a", value: "007" }]);
});

test("a header that is missing or names a column twice is refused", async () => {
  await expect(read("keys,value\na,1\n")).rejects.toThrow(/needs a header .* begins with "keys,value"/);
  await expect(read("")).rejects.toThrow("needs a header");
  await expect(read("key,value,Value\na,1,2\n")).rejects.toThrow("line 1: two columns are called value");
});

test.each(["csv", "jsonl"])("%s that is not UTF-8 is refused with its line, however far down", async (format) => {
  const bytes = Buffer.from(`key,value${"\r\n".repeat(200_000)}bücher,1\r\n`, "latin1");
  await expect(read(bytes, format)).rejects.toThrow("line 200001: not UTF-8");
});

test("a long line arrives whole, and one without an end is refused", async () => {
  const value = "ü".repeat(400_000);
  expect(await read(JSON.stringify({ key: "a", value }), "jsonl")).toMatchObject([{ value }]);
  await expect(read(`\n${"y".repeat(lineBytesMax + 1)}`, "jsonl")).rejects.toThrow("line 2: longer than");
});

test("an open quote is found in one pass", async () => {
  // A search of the open row for each line would outlast the test's time limit.
  expect(await read(`key,value\n"a,1\n${"stock:1,2\n".repeat(200_000)}`)).toEqual([
    expect.stringContaining("2: a quote is not closed"),
  ]);
});

test("any text is exported without a formula, and read back exactly", async () => {
  const pieces = ["'", "=", "+", "-", "@", " ", "\t", "\r", "\n", '"', ",", ";", ".", "0", "12", "a", "\0", "\uFEFF"];
  const text = fc.array(fc.constantFrom(...pieces), { maxLength: 4 }).map((parts) => parts.join(""));
  const entry = fc.record({ key: text, field: fc.option(text, { nil: undefined }), value: text });
  const sampled = fc.sample(entry, { numRuns: 3000, seed: testSeed("csv cells") });
  const entries = [...new Map(sampled.map((each) => [JSON.stringify([each.key, each.field]), each])).values()].map(
    (each) => ({ ...each, min: null, max: null }),
  );
  const rows = entries.map(({ key, field, value }) => {
    const bytes = {
      key: Buffer.from(key),
      value: Buffer.from(value),
      field: field === undefined ? field : Buffer.from(field),
    };
    return writeCsvRow({ ...bytes, expiresAtMs: null, min: null, max: null });
  });
  const cells = parse(rows.join("")).flat();
  expect(cells.filter((cell) => /^[=+\-@\s]/.test(cell) && !/^-\d+$/.test(cell))).toEqual([]);
  expect(await read(csvHeader + rows.join(""))).toEqual(entries);
});
