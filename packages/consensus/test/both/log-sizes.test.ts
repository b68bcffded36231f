/** Both logs know the size of the entries that they keep. */
import fc from "fast-check";
import { expect, test } from "vitest";
import { entryOverheadBytes } from "../../src/entries.ts";
import { bootstrapConfiguration, type Entry, logIndex, type LogStart, memberId, term } from "../../src/mod.ts";
import { PaxosLog } from "../../src/multi-paxos/log.ts";
import { RaftLog } from "../../src/raft/log.ts";

function startAt(index: number): LogStart {
  return { index: logIndex(index), term: term(1), configuration: bootstrapConfiguration([memberId(1)]) };
}

function entryOf(index: number, bytes: number): Entry {
  return { index: logIndex(index), term: term(1), kind: "record", data: new Uint8Array(bytes) };
}

const empty = { hardState: { term: term(1), vote: undefined }, start: startAt(0), entries: [] };
const sizeOf = (held: ReadonlyMap<number, number>): number =>
  [...held.values()].reduce((sum, bytes) => sum + bytes + entryOverheadBytes, 0);

test("the size of a Raft log is that of its entries, whatever is appended, cut, trimmed and begun anew", () => {
  const actions = fc.array(fc.tuple(fc.constantFrom("append", "cut", "trim", "restart"), fc.nat(5)), { maxLength: 80 });
  const property = fc.property(actions, (list) => {
    const [log, held] = [new RaftLog(empty, undefined), new Map<number, number>()];
    for (const [action, number] of list) {
      const { last, start } = log;
      if (action === "append") {
        for (let at = 1; at <= number; at++) {
          log.append([entryOf(last + at, number * 3 + at)]);
          held.set(last + at, number * 3 + at);
        }
      } else if (action === "restart") log.restart(startAt(last + number + 1));
      else if (action === "trim") {
        log.commitTo(logIndex(Math.min(last, start.index + number)));
        log.trim(log.committed);
      } else if (last > start.index) log.truncateFrom(logIndex(Math.max(start.index + 1, last - number)));
      for (const index of held.keys()) if (index <= log.start.index || index > log.last) held.delete(index);
      expect(log.retainedBytes).toBe(sizeOf(held));
    }
  });
  fc.assert(property, { seed: 1 });
});

test("the size of slots that come in any order, and again, is that of what stands there", () => {
  const slots = fc.array(fc.tuple(fc.constantFrom("put", "cut", "trim"), fc.nat(12), fc.nat(9)), { maxLength: 60 });
  const property = fc.property(slots, (list) => {
    const [log, held] = [new PaxosLog(empty), new Map<number, number>()];
    for (const [action, number, bytes] of list) {
      const first = logIndex(log.start.index + 1);
      const slot = logIndex(first + number);
      if (action === "put") {
        log.put(entryOf(slot, bytes), 0);
        held.set(slot, bytes);
      } else if (action === "cut" && slot <= log.last) {
        log.truncateFrom(slot);
        for (const other of held.keys()) if (other >= slot) held.delete(other);
      } else if (action === "trim" && held.delete(first)) {
        log.commitTo(first);
        log.trim(first);
      }
      expect(log.retainedBytes).toBe(sizeOf(held));
    }
  });
  fc.assert(property, { seed: 1 });
});
