/** An output never replaces an older file until it is complete. */
import { lstatSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, test } from "vitest";
import { openOutput } from "../src/commands/output-file.ts";

const root = temporaryDirectory();

test("the file behind a link is replaced only at the end, and the link stays", async () => {
  const [file, link] = [path.join(root, "all.jsonl"), path.join(root, "latest.jsonl")];
  writeFileSync(file, "older");
  symlinkSync(file, link);
  const output = await openOutput(link);
  await output.write(Buffer.from("newer"));
  expect(readFileSync(link, "utf8")).toBe("older");
  await output.end();
  expect([readFileSync(file, "utf8"), lstatSync(link).isSymbolicLink()]).toEqual(["newer", true]);
});
