/** A node without replicas reads the events of another node. */
import type { MemberId } from "@quipu/consensus";
import { SeededRandom } from "@quipu/core";
import { ShardMap, SlotSet } from "@quipu/routing";
import { CounterMachine } from "@quipu/state";
import { expect, test, vi } from "vitest";
import { EventLink, type EventQuery, EventService, EventSources, KeyEvents } from "../src/mod.ts";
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
  sentBytes = 0;

  /** `map` is that of the reading node. The replicas have applied nothing. */
  constructor(map = ShardMap.even(1)) {
    const { clock, link } = this;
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
        if (message.type === "events") this.sentBytes += message.body.length;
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
      servingLink.onRequest(
        peer,
        type === "poll" ? { type, feed, sequence: 1, start: { ...start, query } } : { type, queries: [query] },
      );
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
