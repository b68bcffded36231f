/** Until an upgrade is finished, nodes of 1.0.0 apply the same log. They refuse a command that they can't decode, and diverge. */
import { execFileSync } from "node:child_process";
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import { ByteReader, ByteWriter, unlessMalformed } from "@quipu/core";
import { TemporaryDirectory } from "@quipu/processes";
import { version2Level } from "@quipu/tables/common/feature-level";
import fc from "fast-check";
import { expect, onTestFinished, test } from "vitest";
import { readCommand, writeCommand } from "../src/record/codec.ts";
import type { Command } from "../src/record/command.ts";
import { featureLevelOf } from "../src/record/record.ts";
import { anyCommand } from "./support/arbitraries.ts";

const repository = path.resolve(import.meta.dirname, "../../..");
const packages = ["core", "lua", "routing", "state", "tables"];

const reading = `
  import { readFileSync } from "node:fs";
  import { ByteReader } from "@quipu/core";
  import { readCommand } from "./packages/state/src/record/codec.ts";
  for (const line of readFileSync(0, "utf8").split("\\n")) {
    const reader = new ByteReader();
    reader.reset(Buffer.from(line, "hex"));
    try {
      readCommand(reader);
      if (reader.remaining > 0) throw new Error("bytes are left");
    } catch (error) {
      console.log(line, error.message);
    }
  }`;

/** Returns a line for each command that the sources of 1.0.0 can't decode. */
function refusedByRelease(commands: readonly string[]): readonly string[] {
  const directory = new TemporaryDirectory("test");
  onTestFinished(() => directory.remove());
  const at = (...names: string[]): string => path.join(directory.path, ...names);
  const folders = packages.map((name) => `packages/${name}`);
  execFileSync("git", ["archive", "--output", at("old.tar"), "793bd9beb", ...folders], { cwd: repository });
  execFileSync("tar", ["-xf", at("old.tar"), "-C", at()]);
  mkdirSync(at("node_modules/@quipu"), { recursive: true });
  for (const name of packages) symlinkSync(at("packages", name), at("node_modules/@quipu", name));
  writeFileSync(at("read.mjs"), reading);
  const words = ["--conditions=@quipu/source", "--import", "tsx", at("read.mjs")];
  const options = { cwd: repository, input: commands.join("\n"), encoding: "utf8", maxBuffer: 2 ** 28 } as const;
  return execFileSync(process.execPath, words, options).split("\n").slice(0, -1);
}

/** Changing each byte finds the variants that no generator knows. */
function* variantsOf(bytes: Uint8Array): Generator<Command> {
  for (let at = 1; at < Math.min(bytes.length, 100); at++) {
    for (let byte = 0; byte < 256; byte++) {
      const command = unlessMalformed(() => readCommand(new ByteReader(bytes.with(at, byte))));
      if (command !== undefined) yield command;
    }
  }
}

test("1.0.0 decodes every command that needs no later feature level", () => {
  const pinned = readFileSync(new URL("../testdata/command-bytes.txt", import.meta.url), "utf8").match(/^\w+/gm) ?? [];
  const variants = pinned.flatMap((hex) => [...variantsOf(new Uint8Array(Buffer.from(hex, "hex")))]);
  const allowed = [...variants, ...fc.sample(anyCommand, 10_000)].filter(
    (each) => featureLevelOf(each) < version2Level,
  );
  const encoded = allowed.map((command) => {
    const writer = new ByteWriter(64);
    writeCommand(writer, command);
    return Buffer.from(writer.bytes()).toString("hex");
  });
  expect(encoded.length).toBeGreaterThan(100_000);
  // No request can name the hidden databases of this version.
  const refused = refusedByRelease(encoded).filter((line) => !line.includes("no database"));
  const onePerKind = new Map(refused.map((line) => [line.replace(/(?<=^..)\w+| \d+/g, ""), line]));
  expect([...onePerKind.values()]).toEqual([]);
});
