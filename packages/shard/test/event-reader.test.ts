/** The queue of an event reader never exceeds its limit, and delivers no event twice. */
import { lsn } from "@quipu/core";
import type { SplitCommand } from "@quipu/state";
import { SlotSet } from "@quipu/routing";
import { expect, test } from "vitest";
import { EventReader } from "../src/events/event-reader.ts";

const waitingMax = 10;
const host = { waitingMax, appliedOf: () => undefined, closed: () => undefined };
const query = { database: 0, key: new Uint8Array(0), isPrefix: true };
const bytesOf = (text: string): Uint8Array => new TextEncoder().encode(text);

/** A reader at position 0 of shard 0. */
function opened(): EventReader {
  const reader = new EventReader(host, query, undefined);
  reader.begin(0, 0, []);
  return reader;
}

/** One record with one change. */
function change(reader: EventReader, position: number, key: string): void {
  reader.changed(0, lsn(position), [{ database: 0, key: bytesOf(key), value: position }]);
}

const taken = (reader: EventReader): readonly string[] =>
  reader
    .take(1_000)
    .map(({ event, resumeAt }) =>
      event.type === "gap" ? "gap" : `${new TextDecoder().decode(event.key)}=${String(event.value)} ${resumeAt ?? ""}`,
    );

test("a reader that is slow gets the last change of each key, in order", () => {
  const reader = opened();
  for (let position = 1; position <= 1_000; position++) change(reader, position, position % 2 === 0 ? "a" : "b");
  const events = taken(reader);
  expect(events.length).toBeLessThanOrEqual(waitingMax);
  expect(events.slice(-2)).toEqual(["b=999 0:999", "a=1000 0:1000"]);
  change(reader, 1_001, "a");
  expect(taken(reader)).toEqual(["a=1001 0:1001"]);
});

test("if too many keys have changed, a slow reader gets a gap, and then later changes", () => {
  const reader = opened();
  for (let position = 1; position <= waitingMax + 1; position++) change(reader, position, `key ${position}`);
  change(reader, 50, "a");
  expect(taken(reader)).toEqual(["gap", "a=50 0:50"]);
});

test("a node that is behind the reader tells it nothing twice", () => {
  const reader = new EventReader(host, query, new Map([[0, lsn(5)]]));
  reader.begin(0, 3, []);
  for (let position = 4; position <= 6; position++) change(reader, position, "a");
  expect(taken(reader)).toEqual(["a=6 0:6"]);
  expect(reader.position).toBe("0:6");
});

/** One record with a change of each key. */
function record(reader: EventReader, position: number, keys: string): void {
  const changes = [...keys].map((key) => ({ database: 0, key: bytesOf(key), value: 1 }));
  reader.changed(0, lsn(position), changes);
}

test("a page ends with a record, because nobody can go on in the middle of one", () => {
  const reader = opened();
  record(reader, 7, "abc");
  record(reader, 8, "d");
  expect(reader.take(1).map(({ resumeAt }) => resumeAt)).toEqual([undefined, undefined, "0:7"]);
  expect(reader.position).toBe("0:7");
  expect(taken(reader)).toEqual(["d=1 0:8"]);
});

test("a page is not empty while there are events", () => {
  const reader = opened();
  const none = SlotSet.of([]);
  const split: SplitCommand = { type: "split", child: 1, base: lsn(3), epoch: 1, leaving: none, staying: none };
  reader.split(0, split);
  record(reader, 9, "a");
  expect(reader.take(1).map(({ resumeAt }) => resumeAt)).toEqual(["0:9,1:3"]);
});
