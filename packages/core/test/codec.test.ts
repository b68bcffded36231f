/** The codec of a struct. The tests of stored bytes and peer messages cover the other codecs. */
import { ByteReader, ByteWriter, codec } from "@quipu/core";
import { afterEach, expect, test, vi } from "vitest";

afterEach(() => void vi.unstubAllGlobals());

function roundTrip(): unknown {
  const pair = codec.struct<{ second: number; first: number }>({ first: codec.u8, second: codec.u16 });
  const [writer, reader] = [new ByteWriter(), new ByteReader()];
  pair.write(writer, { second: 0x0302, first: 1 });
  reader.reset(writer.copy());
  return [[...writer.copy()], pair.read(reader)];
}

test("a struct has its fields in the order of its codecs, also where Node.js forbids generated code", () => {
  const expected = [[1, 2, 3], { first: 1, second: 0x0302 }];
  expect(roundTrip()).toEqual(expected);
  vi.stubGlobal("Function", function refuse() {
    throw new EvalError("Code generation from strings disallowed for this context");
  });
  const interpreted = roundTrip();
  vi.unstubAllGlobals();
  expect(interpreted).toEqual(expected);
});
