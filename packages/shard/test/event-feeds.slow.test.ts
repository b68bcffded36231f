/** A node without replicas reads the events of another node. */
import type { MemberId } from "@quipu/consensus";
import { lsn, SeededRandom } from "@quipu/core";
import { ShardMap, SlotSet } from "@quipu/routing";
import { channelDatabases, CounterMachine } from "@quipu/state";
import { expect, test, vi } from "vitest";
import { EventLink, type EventQuery, EventService, EventSources, KeyEvents, Subscriber } from "../src/mod.ts";
import type { ShardEvents } from "../src/events/shard-events.ts";
import { allSlots, SlotPositions } from "../src/events/slot-positions.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";

const peer = 1 as MemberId;

class TwoNodes {
  readonly #handlers: ((from: MemberId, message: never) => void)[] = [];
  readonly clock = new ManualClock();
  readonly link = this.#newLink(0);
  readonly servingLink = this.#newLink(1);
  readonly sources: EventSources;
  readonly service: EventService;
  readonly events: KeyEvents;
  readonly map: ShardMap;
  sentBytes = 0;
  longestBytes = 0;

  /** `map` is that of the reading node. The replicas have applied nothing. */
  constructor(map = ShardMap.even(1)) {
    const { clock, link } = this;
    this.map = map;
    const sourcesOf = (shards: readonly number[]): EventSources => {
      const machines = new Map(shards.map((shard) => [shard, new CounterMachine()]));
      return new EventSources({ clock, map: () => map, machines: () => machines, isServing: () => true });
    };
    this.sources = sourcesOf(map.shards);
    this.service = new EventService(this.sources, this.servingLink, clock);
    const peers = { link, random: new SeededRandom(1), replicasOf: () => [peer], seenOf: () => 0 };
    const shards = { map, machineOf: () => undefined, events: { sources: sourcesOf([]), peers } };
    this.events = new KeyEvents({ shards: () => shards, clock });
  }

  #newLink(side: number): EventLink {
    return new EventLink({
      member: peer,
      peers: () => [peer],
      near: () => [],
      handle: (_, handler) => void (this.#handlers[side] = handler),
      send: (_, message) => {
        const bytes = message.type === "events" ? message.body.length : 0;
        this.sentBytes += bytes;
        this.longestBytes = Math.max(this.longestBytes, bytes);
        this.clock.setTimer(0, () => this.#handlers[1 - side]?.(peer, message as never));
      },
    });
  }
}

const prefix = (text: string): EventQuery => ({ database: 0, key: new TextEncoder().encode(text), isPrefix: true });

test("a prefix is no longer than a key, and is sent only once", () => {
  const nodes = new TwoNodes();
  const reader = nodes.events.open(prefix("k".repeat(65_535)));
  while (nodes.clock.nowMs < 10_000) nodes.clock.advance(50);
  expect([reader.hasBegun, reader.endedBecause]).toEqual([true, undefined]);
  expect(nodes.sentBytes).toBeLessThan(70_000);
  expect(() => nodes.events.open(prefix("k".repeat(65_536)))).toThrow("at most 65535 bytes");
});

test("a new reader does not begin at a replica that is before a split", () => {
  const { events, clock } = new TwoNodes(
    ShardMap.even(1)
      .announce(0, SlotSet.of([[0, 99]]))
      .divide(1),
  );
  const reader = events.open(prefix("k"));
  clock.advance(100);
  expect(reader.hasBegun).toBe(false);
});

test.each(["poll", "watched"] as const)("a user's %s messages get only its share, which is freed again", (type) => {
  const { servingLink, sources, clock } = new TwoNodes();
  vi.spyOn(servingLink, "send").mockReturnValue(0);
  const added = vi.spyOn(sources, "add");
  const start = {
    leg: { shard: 0, epoch: 1, slots: allSlots },
    after: SlotPositions.all(Infinity),
    isLive: false,
    atLeast: 0,
  };
  let feed = 0;
  const admitted = (owner: string, count: number): number => {
    added.mockClear();
    for (const end = feed + count; feed < end; feed++) {
      const query = { ...prefix(`${feed}`), isPrefix: false, user: { owner, limits: {} } };
      servingLink.requests.notify([
        peer,
        type === "poll" ? { type, feed, sequence: 1, start: { ...start, query } } : { type, queries: [query] },
      ]);
    }
    return added.mock.calls.length;
  };
  expect([admitted("greedy", 6_001), admitted("modest", 1)]).toEqual([6_000, 1]);
  clock.advance(7_000);
  expect(admitted("greedy", 6_001)).toBe(6_000);
});

test("a feed names its owner", () => {
  const { events, sources, clock } = new TwoNodes();
  const added = vi.spyOn(sources, "add");
  events.open({ ...prefix("k"), user: { owner: "shop", limits: {} } });
  clock.advance(100);
  expect(added.mock.lastCall?.[0].query.user?.owner).toBe("shop");
});

test("a replica tells where the last 128 epochs ended, and a reader from before them gets present values", () => {
  const [{ sources }, query] = [new TwoNodes(), prefix("k")];
  sources.add({ query } as never);
  const source = sources.serving(0) as ShardEvents;
  const epoch = vi.spyOn(source.machine, "epoch", "get");
  const nothing = { changes: [], warnings: [], messages: [], byScripts: new Map(), merge: undefined, isWhole: true };
  for (let next = 2; next <= 200; next++) {
    epoch.mockReturnValue(next);
    const split = { leaving: SlotSet.of([[next, next]]), base: next };
    source.applied({ ...nothing, position: lsn(next), split, bytes: new Uint8Array() } as never);
  }
  const endOf = (leg: number): unknown => {
    const receive = vi.fn();
    const legOf = () => ({ epoch: leg, isLive: true });
    source.join({ query, legOf, seenIn: () => SlotPositions.all(leg), wants: () => true, receive } as never);
    return receive.mock.lastCall?.[1].end.departure?.upTo;
  };
  expect([72, 73, 199].map(endOf)).toEqual([undefined, 74, 200]);
});

const bytesOf = (text: string): Uint8Array => new TextEncoder().encode(text);

interface Listener {
  readonly subscriber: Subscriber;
  hasMissed: boolean;
}

/** Subscribes on the node without replicas, which has seen all shards up to the position `seen`. */
function listen({ events, map }: TwoNodes, channel: string, seen = 0, owner?: string): Listener {
  const onMissed = (): void => void (listener.hasMissed = true);
  const subscriber = new Subscriber({ backlogBytesMax: 64e6, onMessages: () => undefined, onMissed });
  const listener = { subscriber, hasMissed: false };
  const query = { database: channelDatabases.plain, key: bytesOf(channel), isPrefix: false, scope: bytesOf("") };
  const start = { map, positions: map.shards.map(() => seen) };
  events.channels.add(subscriber, { ...query, user: { owner, limits: {} } }, start, undefined);
  return listener;
}

/** Reports a record with one message for each channel. */
function publish({ sources }: TwoNodes, shard: number, position: number, channels: readonly string[], bytes = 1): void {
  const [database, message] = [channelDatabases.plain, new Uint8Array(bytes)];
  const messages = channels.map((channel, index) => ({ database, key: bytesOf(channel), index, message }));
  const nothing = { changes: [], warnings: [], byScripts: new Map(), split: undefined, merge: undefined };
  sources.serving(shard)?.applied({ ...nothing, position: lsn(position), messages, isWhole: true, bytes: message });
}

async function pass({ clock }: TwoNodes, ms: number): Promise<void> {
  for (const untilMs = clock.nowMs + ms; clock.nowMs < untilMs; clock.advance(10)) {
    for (let ticks = 0; ticks < 5; ticks++) await Promise.resolve();
  }
}

function positionsOf({ subscriber }: Listener): readonly number[] {
  return [...subscriber.take()].flatMap((taken) => taken?.[1].position ?? []);
}

test("subscriptions share one feed for each shard, and those of one channel the memory of its messages", async () => {
  const nodes = new TwoNodes(ShardMap.even(3));
  const listeners = Array.from({ length: 10_000 }, (_, number) => listen(nodes, `${number % 100}`));
  await pass(nodes, 100);
  publish(nodes, 2, 1, ["7"], 65_000);
  await pass(nodes, 100);
  const heldBytes = (): number => listeners.reduce((sum, { subscriber }) => sum + subscriber.heldBytes, 0);
  expect(nodes.sentBytes).toBeLessThan(66_000);
  expect(Math.round(heldBytes() / 10_000)).toBe(7);
  // The last receiver has the whole message on its account.
  expect(listeners.slice(8).flatMap(positionsOf)).toHaveLength(99);
  expect(listeners[7]?.subscriber.heldBytes).toBeGreaterThan(65_000);
  expect([listeners.flatMap(positionsOf), heldBytes()]).toEqual([[1], 0]);
});

test("a new subscription gets no message from before its start, although the shared feed is behind", async () => {
  const nodes = new TwoNodes();
  const early = listen(nodes, "c");
  await pass(nodes, 100);
  publish(nodes, 0, 1, ["c"]);
  const late = listen(nodes, "c", 1);
  publish(nodes, 0, 2, ["c"]);
  await pass(nodes, 100);
  expect([positionsOf(early), positionsOf(late)]).toEqual([[1, 2], [2]]);
});

test("a burst from another node arrives whole, in pages that fit a frame", async () => {
  const nodes = new TwoNodes();
  const listener = listen(nodes, "c");
  await pass(nodes, 100);
  const positions = Array.from({ length: 300 }, (_, index) => index + 1);
  for (const position of positions) publish(nodes, 0, position, ["c"], 65_000);
  await pass(nodes, 1_000);
  expect([positionsOf(listener), listener.hasMissed]).toEqual([positions, false]);
  expect(nodes.longestBytes).toBeLessThan(1_100_000);
});

test.each([
  ["one channel", (): string => "a:7"],
  ["many channels", (number: number): string => `a:${number % 10}`],
])("a flood on %s that another node cannot send ends only its own subscribers", async (_, channelOf) => {
  const nodes = new TwoNodes();
  const [flooded, quiet] = [listen(nodes, "a:7"), listen(nodes, "b")];
  await pass(nodes, 100);
  publish(nodes, 0, 1, ["b"]);
  for (let position = 2; position < 520; position++) publish(nodes, 0, position, [channelOf(position)], 65_000);
  // A record that no page could hold.
  publish(nodes, 0, 520, [...Array.from({ length: 200 }, (_, number) => channelOf(number)), "b"], 65_000);
  await pass(nodes, 1_000);
  expect([flooded.hasMissed, quiet.hasMissed, positionsOf(quiet)]).toEqual([true, false, [1, 520]]);
  expect(nodes.longestBytes).toBeLessThan(10_000_000);
});

test("a user gets only its share of the subscriptions, and a pattern counts as twenty", () => {
  const { events, map } = new TwoNodes();
  const subscriber = new Subscriber({ backlogBytesMax: 0, onMessages: () => undefined, onMissed: () => undefined });
  const admitted = (owner: string, limits = {}): number => {
    const query = { database: channelDatabases.plain, isPrefix: true, scope: bytesOf(""), user: { owner, limits } };
    for (let count = 0; ; count++) {
      try {
        events.channels.add(subscriber, { ...query, key: bytesOf(`${count}`) }, { map, positions: [0] }, undefined);
      } catch (error) {
        expect(error).toMatchObject({ code: "OVERLOADED" });
        return count;
      }
    }
  };
  expect([admitted("greedy"), admitted("limited", { subscriptions: 50 })]).toEqual([7_500, 2]);
});
