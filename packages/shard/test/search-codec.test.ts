/** The count of customers travels between nodes, and leaves the results of other searches as version 1.0 reads them. */
import { ByteReader, ByteWriter, type Codec } from "@quipu/core";
import { planNumber } from "@quipu/state";
import { expect, test } from "vitest";
import { searchCodec, searchResultCodec } from "../src/forwarding/search-codec.ts";

function encoded<Value>(codec: Codec<Value>, value: Value): Uint8Array {
  const writer = new ByteWriter(64);
  codec.write(writer, value);
  return writer.copy();
}

test("a search for customers and its result come back as they were sent", () => {
  const [prefix, plan] = [Uint8Array.of(1, 2), planNumber("pro")];
  const lowered = [{ plan, limit: 3, size: 1e15 }];
  const search = { type: "customers", database: 2, prefix, claimed: [prefix], readsCounters: true, lowered } as const;
  expect(searchCodec.read(new ByteReader(encoded(searchCodec, search)))).toEqual(search);
  const plain = { count: 0, examples: [], usage: [], holds: [], rules: null };
  const census = { rulesVersion: 7, plans: [{ plan, customers: 5 }], unplanned: 2, above: [1], obstacle: prefix };
  for (const result of [plain, { ...plain, census }])
    expect(searchResultCodec.read(new ByteReader(encoded(searchResultCodec, result)))).toEqual(result);
  expect([...encoded(searchResultCodec, plain)]).toEqual([0, 0, 0, 0, 0]);
});
