import { expect, test } from "vitest";
import { decodeText, readTextFile } from "../src/process/text-file.ts";

test("drops the byte order mark, and keeps everything else", () => {
  expect(decodeText(Buffer.from("\uFEFFcafé: 1\r\n"), "a.yaml")).toBe("café: 1\r\n");
});

test.each([
  ["Windows-1252", Buffer.from("a\r\nb\r\ncafé\r\n", "latin1"), 3],
  ["Windows-1252 with carriage returns alone", Buffer.from("a\rcafé\r", "latin1"), 2],
  ["UTF-16", Buffer.from("\uFEFFa\nb\n", "utf16le"), 1],
  ["UTF-16 without a byte order mark", Buffer.from("a\nb\n", "utf16le"), 1],
])("names the first line of a file in %s that is not UTF-8", (_name, bytes, line) => {
  expect(() => decodeText(bytes, "a.yaml")).toThrow(`a.yaml, line ${line}: not UTF-8 text`);
});

test("names a file that cannot be read", () => {
  expect(() => readTextFile(import.meta.dirname)).toThrow(/cannot read .*test: it is a directory/);
});
