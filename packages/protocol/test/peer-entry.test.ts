import { logIndex, memberOf, term } from "@quipu/consensus";
import { expect, test } from "vitest";
import { decodeEntry, decodePeerFrame, encodedEntry, encodeEntry, encodePeerFrame } from "../src/mod.ts";

const index = logIndex(7);

function sent(entry) {
  const [previousIndex, commit] = [logIndex(6), logIndex(6)];
  const inner = {
    type: "appendEntries",
    term: 3,
    previousIndex,
    previousTerm: 3,
    entries: [entry],
    commit,
    barrier: 0,
  };
  const message = { type: "raft", group: 1, message: inner };
  const frame = encodePeerFrame({ cluster: 1, from: memberOf(1, 0), to: memberOf(2, 0), message });
  return decodePeerFrame(frame).message.message.entries[0];
}

test.each([0, 40, 2_000, 5_000, 300_000])(
  "a record of %i bytes is encoded once, for the log of every member",
  (size) => {
    const data = Uint8Array.from({ length: size }, (_, at) => at % 251);
    const plain = Buffer.from(encodeEntry({ index, term: term(3), kind: "record", data }));
    const proposed = encodedEntry(index, term(3), data);
    const received = sent(proposed);
    // A later entry must not overwrite it.
    encodedEntry(index, term(4), new Uint8Array(size));
    for (const entry of [proposed, received]) {
      expect(plain.equals(encodeEntry(entry))).toBe(true);
      expect(Buffer.from(data).equals(entry.data)).toBe(true);
      expect(encodeEntry(entry)).toBe(encodeEntry(entry));
      expect(encodeEntry(entry).buffer === entry.data.buffer).toBe(true);
    }
  },
);

test("a copy under another term is encoded anew", () => {
  const copy = { ...encodedEntry(index, term(3), Uint8Array.of(1, 2)), term: term(4) };
  expect(decodeEntry(index, encodeEntry(copy))).toEqual(copy);
});
