/** The stored chain of a log: its format is checked, and the first loglet is discarded only if it is not named. */
import { lsn } from "@quipu/core";
import { expect, test } from "vitest";
import { bootstrappedChain, decodeChain, encodeChain } from "../src/virtual-log/chain.ts";
import { createChain, type VirtualLogOptions } from "../src/virtual-log/virtual-log.ts";

test.each([
  { winner: "own", expected: [] },
  { winner: "other", expected: ["own"] },
])("the store says that the write has lost, and the chain names the $winner loglet", async ({ winner, expected }) => {
  const discarded: string[] = [];
  const value = encodeChain(bootstrappedChain(lsn(1), { engine: "test", parameters: winner }));
  const metadata = { compareAndSet: () => Promise.resolve(false), get: () => Promise.resolve({ version: 1, value }) };
  const engine = {
    prepare: () => Promise.resolve("own"),
    discard: (parameters: string) => Promise.resolve(void discarded.push(parameters)),
  };
  await createChain({
    metadata,
    key: "chain",
    engines: { test: engine },
    initialEngine: "test",
  } as unknown as VirtualLogOptions);
  expect(discarded).toEqual(expected);
});

test("a chain of a later format is VERSION_TOO_OLD, even if its segments can be read", () => {
  const stored = { format: 2, segments: [{ base: 1, engine: "test", parameters: "" }] };
  const decode = () => decodeChain("chain", 1, new TextEncoder().encode(JSON.stringify(stored)));
  expect(decode).toThrow(expect.objectContaining({ code: "VERSION_TOO_OLD" }) as Error);
});
