/** The queue of an event reader never exceeds its limit, and delivers no event twice. */
import { lsn, SeededRandom } from "@quipu/core";
import { SlotSet } from "@quipu/routing";
import { channelDatabases } from "@quipu/state";
import { expect, test } from "vitest";
import type { ChangeEvent, EventPage } from "../src/events/event.ts";
import { EventReader } from "../src/events/event-reader.ts";
import { Interest } from "../src/events/interest.ts";
import { SendingTurns, stepsPerTurn } from "../src/events/sending-turns.ts";
import { allSlots, SlotPositions } from "../src/events/slot-positions.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";

const waitingMax = 10;
const host = {
  waitingMax: () => waitingMax,
  legEnded: () => undefined,
  closed: () => undefined,
  turns: { run: (send: () => void) => send() },
};
const query = { database: 0, key: new Uint8Array(0), isPrefix: true };
const bytesOf = (text: string): Uint8Array => new TextEncoder().encode(text);

const whole = { shard: 0, epoch: 1, slots: allSlots };
/** The key "b" is in the lower half, and "a" in the upper. */
const [lower, upper] = [SlotSet.of([[0, 8_191]]), SlotSet.of([[8_192, 16_383]])];

/** A reader at position 0 of shard 0. */
function opened(): EventReader {
  const reader = new EventReader(host, query, SlotPositions.all(0), true);
  reader.follow(whole);
  return reader;
}

/** A change whose value is its position. */
function eventOf(shard: number, position: number, key: string): ChangeEvent {
  return { type: "change", shard, position: lsn(position), database: 0, key: bytesOf(key), value: position };
}

function pageOf(upTo: number, events: EventPage["events"] = []): EventPage {
  return { upTo, events, gap: undefined };
}

/** One record with one change. */
function change(reader: EventReader, position: number, key: string): void {
  reader.changed(0, lsn(position), [eventOf(0, position, key)]);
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

test("a slow reader of all databases keeps the last change of a key in each of them", () => {
  const reader = opened();
  for (let position = 11; position <= 100; position++) {
    reader.changed(0, lsn(position), [{ ...eventOf(0, position, "a"), database: position === 11 ? 1 : 0 }]);
  }
  expect(reader.take(1)).toMatchObject([{ event: { database: 1 } }]);
});

test("if too many keys have changed, a slow reader gets a gap, and then later changes", () => {
  const reader = opened();
  for (let position = 1; position <= waitingMax + 1; position++) change(reader, position, `key ${position}`);
  change(reader, 50, "a");
  expect(taken(reader)).toEqual(["gap", "a=50 0:50"]);
});

test("a node that is behind the reader tells it nothing twice", () => {
  const reader = new EventReader(host, query, SlotPositions.all(5));
  reader.follow(whole);
  reader.receive(0, pageOf(3));
  for (let position = 4; position <= 6; position++) change(reader, position, "a");
  expect(taken(reader)).toEqual(["a=6 0:6"]);
  expect(reader.position).toBe("0:6");
});

/** One record with a change of each key. */
function record(reader: EventReader, position: number, keys: string): void {
  const changes = [...keys].map((key) => ({ ...eventOf(0, position, key), value: 1 }));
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
  reader.receive(0, pageOf(3));
  record(reader, 9, "a");
  expect(reader.take(1).map(({ resumeAt }) => resumeAt)).toEqual(["0:9"]);
});

const values = (reader: EventReader): string =>
  taken(reader)
    .map((text) => text.split(" ")[0])
    .join();

test("the changes of a key stay in order when a split moves it while its earlier changes are still queued", () => {
  const reader = opened();
  change(reader, 11, "a");
  // The child has applied a change before the reader joins it, and applies another during the search.
  reader.receive(0, { ...pageOf(12), end: { departure: { slots: upper, upTo: 100 } } });
  reader.unfollow(0);
  reader.follow({ shard: 1, epoch: 2, slots: upper });
  reader.attach(1, { appliedLsn: 101 });
  reader.changed(1, lsn(102), [eventOf(1, 102, "a")]);
  reader.receive(1, pageOf(101, [eventOf(1, 101, "a")]));
  expect(values(reader)).toBe("a=11,a=101,a=102");
});

test("after a search in a shard that was split, each position says where the keys that have left continue", () => {
  const reader = new EventReader(host, query, SlotPositions.all(5));
  for (const [shard, slots] of [lower, upper].entries()) reader.follow({ shard, epoch: 2, slots });
  reader.receive(0, pageOf(20, [eventOf(0, 8, "b")]));
  expect(reader.isSearching).toBe(true);
  reader.receive(1, pageOf(101, [eventOf(1, 6, "a")]));
  expect(taken(reader)).toEqual(["b=8 0:8,8192:5", "a=6 0:20,8192:6"]);
});

test("slots keep their own positions in one shard, until it has passed them all", () => {
  const reader = new EventReader(host, query, SlotPositions.all(5).raised(upper, 50));
  reader.follow(whole);
  reader.receive(0, pageOf(20, [eventOf(0, 7, "a"), eventOf(0, 8, "b")]));
  for (const position of [50, 51]) record(reader, position, "ab");
  expect(taken(reader)).toEqual(["b=8 0:8,8192:50", "b=1 0:50", "a=1 ", "b=1 0:51"]);
});

test("empty pages of an idle shard do not fill the queue of a reader that does not read", () => {
  const reader = opened();
  change(reader, 1, "a");
  for (let upTo = 2; upTo < 100; upTo++) reader.receive(0, pageOf(upTo));
  expect(values(reader)).toBe("a=1");
});

test("long keys fill the queue sooner, and are told apart by their ends", () => {
  const reader = opened();
  const start = "k".repeat(1_100);
  for (let position = 1; position <= 5; position++) change(reader, position, `${start}${position % 2}`);
  expect(values(reader).replaceAll(start, "")).toBe("0=4,1=5");
});

test("a record with many events for many readers wakes a few of them in each turn", () => {
  const clock = new ManualClock();
  const busy = { ...host, waitingMax: () => 1_000, turns: new SendingTurns(clock) };
  const events = Array.from({ length: 500 }, (_, index) => eventOf(0, 1, `${index}`));
  let woken = 0;
  for (let count = 0; count < 10; count++) {
    const reader = new EventReader(busy, query, SlotPositions.all(0));
    reader.follow(whole);
    reader.onEvents = () => void woken++;
    reader.changed(0, lsn(1), events);
  }
  for (const expected of [4, 8, 10, 10]) {
    expect(woken).toBe(expected);
    clock.advance(1);
  }
});

test("the index of readers finds exactly those that want a key, while they come and go", () => {
  const random = new SeededRandom(1);
  const anyName = (): { database: number; key: Uint8Array } => ({
    database: random.below(2),
    key: Uint8Array.from({ length: random.below(4) }, () => 255 * random.below(2)),
  });
  const interest = new Interest();
  const readers: EventReader[] = [];
  for (let round = 0; round < 2_000; round++) {
    const added = new EventReader(host, { ...anyName(), isPrefix: random.chance(2, 3) }, SlotPositions.all(0));
    for (const gone of readers.splice(random.below(20), 1, added)) interest.delete(gone);
    interest.add(added);
    const name = anyName();
    const found = [...interest.divide([name]).keys()].flatMap((audience) => [...audience.watchers]);
    expect(readers.map((reader) => found.includes(reader))).toEqual(readers.map((reader) => reader.wants(name)));
    expect(found.every((reader) => readers.includes(reader as EventReader))).toBe(true);
  }
});

test("messages use the room for bursts until they are sent, also after they were taken", () => {
  const shared = { ...host, unsent: { bytes: 0 } };
  const channel = { database: channelDatabases.plain, key: bytesOf("c"), isPrefix: false };
  const message = new Uint8Array(60_000);
  const burst = Array.from(
    { length: 300 },
    (_, index) => ({ ...channel, type: "message", shard: 0, position: lsn(1), index, message }) as const,
  );
  const readers = Array.from({ length: 10 }, () => new EventReader(shared, channel, SlotPositions.all(0), true));
  const served = readers.filter((reader) => {
    reader.follow(whole);
    reader.changed(0, lsn(1), burst);
    return reader.takeMessages().length === burst.length;
  });
  expect([served.length, readers.flatMap((reader) => reader.takeLost()).length]).toEqual([7, 3]);
  for (const reader of served.slice(1)) reader.takeMessages();
  served[0]?.close();
  expect(shared.unsent.bytes).toBe(0);
});

test("neither another user nor a sender with little work waits for a burst", () => {
  const clock = new ManualClock();
  const turns = new SendingTurns(clock);
  const sent: string[] = [];
  for (let count = 0; count < 100; count++) turns.run(() => sent.push(`long ${count}`), stepsPerTurn, "a");
  turns.run(() => sent.push("short"), 1, "a");
  turns.run(() => sent.push("other"), stepsPerTurn, "b");
  for (let turn = 0; turn < 3; turn++) clock.advance(1);
  expect(sent).toEqual(["long 0", "long 1", "short", "other", "long 2"]);
});
