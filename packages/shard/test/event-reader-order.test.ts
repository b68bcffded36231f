/** The order in which a reader delivers events that a search has found, and those that were already queued. */
import { lsn } from "@quipu/core";
import { expect, test } from "vitest";
import type { ReportedChange } from "../src/events/event.ts";
import { EventReader, type ReaderHost } from "../src/events/event-reader.ts";

const key = Uint8Array.of(1);
const change = (value: number): ReportedChange => ({ database: 0, key, value });

test("the changes of a key stay in order when a split moves it while its earlier changes are still queued", () => {
  const host: ReaderHost = {
    ...{ failpoint: undefined, cluster: undefined, waitingMax: 100 },
    appliedOf: () => undefined,
    closed: () => undefined,
  };
  const reader = new EventReader(host, { database: 0, key, isPrefix: true }, undefined);
  reader.begin(0, 10, []);
  reader.changed(0, lsn(11), [change(1)]);
  // The child has applied a change before the reader joins it, and applies another during the search.
  expect(reader.begin(1, 101, [0])).toBe(11);
  reader.changed(1, lsn(102), [change(3)]);
  reader.caughtUp(1, 101, [{ type: "change", shard: 1, position: lsn(101), ...change(2) }], undefined);
  expect(reader.take(10).map(({ event }) => event)).toMatchObject([{ value: 1 }, { value: 2 }, { value: 3 }]);
});
