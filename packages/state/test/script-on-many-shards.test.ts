/**
 * A script is loaded on all shards of a node at the same moment, so compiling it for each of them would stop the node
 * for seconds.
 */
import { Interpreter } from "@quipu/lua";
import { expect, onTestFinished, test, vi } from "vitest";
import { sha1 } from "../src/scripts/sha1.ts";
import { bytesOf, epochMs } from "./support/arbitraries.ts";
import { Feed } from "./support/harness.ts";
import { showAll } from "./support/views.ts";

test.each([
  ["a script", "return 1 + 2 + 3", ":6"],
  ["a text with a mistake", "return 1 + 2 +", "Error compiling script"],
])("%s is compiled once for all shards that load it, and all give the same replies", (_, text, reply) => {
  const compile = vi.spyOn(Interpreter.prototype, "compile");
  onTestFinished(() => compile.mockRestore());
  const source = bytesOf(text);
  const script = { hash: sha1(source), source };
  const shards = Array.from({ length: 4 }, () => new Feed());
  const loaded = shards.map((shard) => showAll(shard.apply([{ type: "loadScript", database: null, script }], epochMs)));
  expect(compile).toHaveBeenCalledTimes(1);
  expect(loaded).toEqual(shards.map(() => loaded[0]));
  for (const shard of shards) {
    const [shown] = showAll(shard.apply([{ type: "runScript", database: 0, ...script, keys: [], args: [] }], epochMs));
    expect(shown).toContain(reply);
  }
});
