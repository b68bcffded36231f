/** The heap of the times at which entries end, compared with a map. */
import fc from "fast-check";
import { expect, test } from "vitest";
import { ExpiryHeap } from "../src/storage/expiry-heap.ts";

/** Every two entries have equal ties, so that keys decide now and then. */
const order = {
  keyTie: (id: number): number => id >> 1,
  compareKeys: (left: number, right: number): number => left - right,
};

test("the heap keeps the changes that are made while it grows", () => {
  const [heap, model] = [new ExpiryHeap(order), new Map<number, number>()];
  for (let id = 0; id < 5_000; id++) {
    for (const each of [id, (id * 7) >> 4]) {
      model.set(each, (id * 7_919 + each) % 1_009);
      heap.set(each, model.get(each) as number);
    }
  }
  const ended: number[][] = [];
  for (let left = heap.size; left > 0; left--, heap.remove(heap.nextId)) ended.push([heap.nextId, heap.nextMs]);
  expect(ended).toEqual([...model].sort((left, right) => left[1] - right[1] || left[0] - right[0]));
});

test("the heap gives times in order, through changes and removals", () => {
  const step = fc.tuple(fc.nat(40), fc.option(fc.nat(100), { nil: -1 }));
  fc.assert(
    fc.property(fc.array(step, { maxLength: 300 }), (steps) => {
      const heap = new ExpiryHeap(order);
      const model = new Map<number, number>();
      for (const [id, time] of steps) {
        if (time < 0) {
          heap.remove(id);
          model.delete(id);
        } else {
          heap.set(id, time);
          model.set(id, time);
        }
        expect(heap.timeOf(id)).toBe(model.get(id) ?? -1);
        expect(heap.size).toBe(model.size);
        expect(heap.nextMs).toBe(Math.min(Infinity, ...model.values()));
      }
      let last = -1;
      let lastId = -1;
      while (heap.size > 0) {
        const id = heap.nextId;
        expect(heap.nextMs).toBe(model.get(id));
        expect(heap.nextMs).toBeGreaterThanOrEqual(last);
        if (heap.nextMs === last) expect(id).toBeGreaterThan(lastId);
        last = heap.nextMs;
        lastId = id;
        heap.remove(id);
        model.delete(id);
      }
      expect(model.size).toBe(0);
    }),
    { numRuns: 200 },
  );
});
