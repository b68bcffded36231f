import { ByteWriter } from "@quipu/core";
import { expect, test } from "vitest";
import { PackedEntries } from "../src/storage/packed-entries.ts";

test("entries of any size come back unchanged, the newest first, even if more are added in between", () => {
  const [packed, expected, out] = [new PackedEntries(), [] as Buffer[], new ByteWriter()];
  const pop = (): void => {
    out.reset();
    packed.popTo(out);
    expect(expected.pop()?.equals(out.copy())).toBe(true);
  };
  for (let number = 0; number < 600; number++) {
    const entry = Buffer.alloc(number % 100 === 50 ? 1_500_000 : 1 + 7 * number, number);
    packed.push().raw(entry);
    expected.push(entry);
    if (number % 3 === 2) pop();
  }
  while (!packed.isEmpty) pop();
  expect(expected).toEqual([]);
});
