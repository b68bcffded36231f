import { expect, test } from "vitest";
import { KeyGroups } from "../src/storage/key-groups.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

test.each([30, 3_000, 30_000])("groups of %i entries know their sizes and customers through all changes", (count) => {
  const textOf = (id: number): string => `${["", "u", "use:"][id % 3]}{${id % 5}}${"x".repeat(id % 70)}`;
  const keys = Array.from({ length: count }, (_, id) => bytes(textOf(id)));
  const groups = new KeyGroups((id) => keys[id] as Uint8Array);
  const live = new Set<number>();
  const toggle = (stride: number): void => {
    for (let id = 0; id < count; id += stride) {
      const isLive = live.delete(id);
      if (!isLive) live.add(id);
      groups.change(id % 2, id, textOf(id).length, isLive ? -1 : 1);
    }
  };
  const clear = (): void => {
    groups.clear(0, 1);
    for (const id of live) if (id % 2 === 0) live.delete(id);
  };
  for (const change of [() => toggle(1), () => toggle(7), clear, () => toggle(1), () => toggle(3)]) {
    change();
    for (const group of [0, 1]) {
      const ids = [...live].filter((id) => id % 2 === group);
      const keyBlocks = ids.reduce((sum, id) => sum + (textOf(id).length >> 5), 0);
      expect(groups.sizeOf(group)).toMatchObject({ keys: ids.length, keyBlocks });
      for (const prefix of ["", "u", "use:", "v"]) {
        const expected = ids.filter((id) => id % 5 === 1 && textOf(id).startsWith(prefix));
        expect(groups.ofCustomer(group, bytes(`${prefix}{1}`)).toSorted((left, right) => left - right)).toEqual(
          expected.toSorted((left, right) => left - right),
        );
      }
    }
  }
});
