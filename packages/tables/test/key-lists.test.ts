/** The index of customers finds the same keys as a search of the whole slot. */
import { Budget, ByteWriter, SeededRandom } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { expect, test } from "vitest";
import { isOfCustomer } from "../src/common/customer-name.ts";
import { HashSum } from "../src/common/hash.ts";
import { KeyStore } from "../src/counters/key-store.ts";
import type { KeyLists } from "../src/counters/key-lists.ts";
import { pageOf } from "../src/counters/key-page.ts";
import { positionEnd } from "../src/storage/slot-lists.ts";

const bytesOfString = (text: string): Uint8Array => new TextEncoder().encode(text);

test("finds the keys of each customer while keys come and go", () => {
  const random = new SeededRandom(1);
  const counters = new KeyStore(1, new ByteWriter(), new HashSum(), { featureLevel: 2 });
  const prefixes = ["", "u", "use:", "use:eu:", "v", "u".repeat(64), "u".repeat(600)];
  const live = new Set<number>();
  for (const count of [100, 4_000, 0, 10_000, 300]) {
    while (live.size < count) {
      const number = random.below(1e6);
      const key = `${prefixes[random.below(prefixes.length)]}${random.chance(1, 2) ? number : ""}{a}${number}`;
      live.add(counters.ensure(0, bytesOfString(key)));
    }
    for (const id of [...live].slice(count)) if (live.delete(id)) counters.drop(id);
    for (const name of [...prefixes.slice(0, -1), "use:1", "w"].map((prefix) => bytesOfString(`${prefix}{a}`))) {
      const expected = [...live]
        .filter((id) => isOfCustomer(name, counters.key(id)))
        .sort((left, right) => left - right);
      const found = counters.slotLists(0)?.ofCustomer(name, expected.length);
      expect(found?.toSorted((left, right) => left - right).join()).toBe(expected.join());
      if (expected.length > 0) expect(counters.slotLists(0)?.ofCustomer(name, expected.length - 1)).toBeUndefined();
      const lists = counters.slotLists(0) as KeyLists;
      const room = { keys: 1 + random.below(300), bytes: Infinity, isEmpty: true };
      const start = random.below(positionEnd);
      const page = pageOf({ counters, budget: new Budget(1e6) }, lists.forPageOf(name), keySlot(name), start, room);
      const ahead = expected.filter((id) => lists.positionOf(id) >= start);
      expect(new Set(page.ids)).toEqual(new Set(ahead.filter((id) => lists.positionOf(id) < page.end)));
      expect(page.ids).toHaveLength(Math.min(room.keys, ahead.length));
    }
  }
});
