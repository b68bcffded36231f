/** A key cannot control the terminal through a result or an error. */
import { QuipuError } from "@quipu/core";
import { describeError } from "@quipu/platform/process/exit";
import { createLog } from "@quipu/platform/process/log";
import { expect, onTestFinished, test, vi } from "vitest";
import { printResult } from "../src/commands/output.ts";

const key = "a\u001B[2J\u009B2J\r\u202E";
const shown = String.raw`a\u001b[2J\u009b2J\u000d\u202e`;

test("results and errors show control characters as codes, and JSON keeps its meaning", () => {
  const write = vi.spyOn(process.stdout, "write").mockReturnValue(true);
  onTestFinished(() => write.mockRestore());
  printResult("table", {}, () => `${key}\nnext`);
  printResult("json", { key }, () => "");
  const [table, json] = write.mock.calls.map(([text]) => String(text));
  expect(table).toBe(`${shown}\nnext\n`);
  expect(json).toMatch(/^[ -~\n]*$/);
  expect(JSON.parse(json)).toEqual({ key });
  expect(describeError(new QuipuError("INVALID_ARGUMENT", key))).toBe(`quipu: ${shown} [INVALID_ARGUMENT]`);
});

test("so does the log", () => {
  const lines = [];
  createLog("warn", { write: (line) => lines.push(line), recoveries: new Set() }).warn({ key }, "refused");
  expect(lines).toEqual([expect.stringMatching(/^[ -~]*\n$/)]);
  expect(JSON.parse(lines[0])).toMatchObject({ key });
});
