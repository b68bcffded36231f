/** Readers of events, while nodes crash, and shards are split, merged and moved. */
import { SeededRandom } from "@quipu/core";
import { sample } from "@quipu/processes/testing";
import { keySlot, SlotSet } from "@quipu/routing";
import { type EventReader, KeyEvents, parsePositions, submit, type WatchedShards } from "@quipu/shard";
import { announceSplit, PlacedCluster } from "@quipu/simulator/testing";
import { channelDatabases } from "@quipu/state";
import { sha1 } from "@quipu/state/testing";
import { describe, expect, test } from "vitest";
import { requestMerge } from "../src/admin/merge-shards.ts";
import { type ClusterNode, watchedShards } from "../src/mod.ts";

const bytesOf = (text: string): Uint8Array => new TextEncoder().encode(text);

const ofNodes = new WeakMap<ClusterNode, KeyEvents>();

function eventsOf(cluster: PlacedCluster, number: number): KeyEvents {
  const node = cluster.host(number).up;
  const present = ofNodes.get(node);
  if (present !== undefined) return present;
  const shards = (): WatchedShards | undefined => node.openShards && watchedShards(node.openShards);
  const events = new KeyEvents({ shards, clock: cluster.clock });
  ofNodes.set(node, events);
  return events;
}

/** A client that reads events from one node, and continues at another if that fails. */
class Watching {
  /** By key: the values in the order in which they came. */
  readonly values = new Map<string, (number | null)[]>();
  gaps = 0;
  #reader: EventReader | undefined;
  #position: string | undefined;
  readonly #last = new Map<number, number>();
  readonly #cluster: PlacedCluster;
  readonly #key: string;
  readonly #isPrefix: boolean;

  constructor(cluster: PlacedCluster, key: string, isPrefix = true) {
    this.#cluster = cluster;
    this.#key = key;
    this.#isPrefix = isPrefix;
  }

  open(number: number): void {
    const events = eventsOf(this.#cluster, number);
    const after = this.#position === undefined ? undefined : parsePositions(this.#position);
    // After a merge, missed changes may have the positions of another log.
    if (this.#cluster.host(number).up.shards.map.merged.length > 0) this.#last.clear();
    this.#reader = events.open({ database: 0, key: bytesOf(this.#key), isPrefix: this.#isPrefix }, after);
  }

  /** Reads at most `max` events. */
  read(max = 100): void {
    for (const { event, resumeAt } of this.#reader?.take(max) ?? []) {
      if (event.type === "gap") {
        this.gaps++;
        continue;
      }
      expect(event.position).toBeGreaterThanOrEqual(this.#last.get(event.shard) ?? 0);
      this.#last.set(event.shard, event.position);
      const key = new TextDecoder().decode(event.key);
      const values = this.values.get(key) ?? [];
      values.push(event.value === null ? null : Number(event.value));
      this.values.set(key, values);
      this.#position = resumeAt ?? this.#position;
    }
  }

  /** Notes the current position, as a heartbeat would. */
  notePosition(): void {
    this.#position = this.#reader?.position;
  }

  get endedBecause(): string | undefined {
    return this.#reader?.endedBecause?.message;
  }

  get lastValues(): Record<string, number | null | undefined> {
    return Object.fromEntries([...this.values].map(([key, values]) => [key, values.at(-1)]));
  }
}

const upTo = (count: number): number[] => Array.from({ length: count }, (_, i) => i + 1);

test("a reader gets each change of its keys once and in order, and only of those", async () => {
  const cluster = new PlacedCluster(3);
  await cluster.startAll();
  const all = new Watching(cluster, "key ");
  const one = new Watching(cluster, "key 1", false);
  const none = new Watching(cluster, "other");
  for (const [index, client] of [all, one, none].entries()) client.open(index + 1);
  for (let round = 0; round < 3; round++) for (let key = 0; key < 5; key++) await cluster.count(1, `key ${key}`);
  await cluster.run(100);
  for (const client of [all, one, none]) client.read();
  expect(Object.fromEntries(all.values)).toEqual(Object.fromEntries(upTo(5).map((key) => [`key ${key - 1}`, upTo(3)])));
  // First the present value.
  expect(Object.fromEntries(one.values)).toEqual({ "key 1": [null, 1, 2, 3] });
  expect(none.values.size).toBe(0);
});

describe("a reader that goes on at another node", () => {
  test.each(sample([1, 2, 3, 4]))("misses no key and repeats nothing, whenever nodes crash: seed %i", async (seed) => {
    const random = new SeededRandom(seed);
    const cluster = new PlacedCluster(3);
    await cluster.startAll();
    const client = new Watching(cluster, "key ");
    let at = 1;
    client.open(at);
    const expected = new Map<string, number>();
    for (let round = 0; round < 60; round++) {
      const key = `key ${random.below(12)}`;
      const through = (at % 3) + 1;
      const reply = await cluster.count(through, key);
      expect(reply).toMatch(/^1:\d+$/);
      expected.set(key, Number(reply.slice(2)));
      if (random.below(3) === 0) client.read(1 + random.below(8));
      if (random.below(10) === 0) client.notePosition();
      if (random.below(15) !== 0) continue;
      cluster.crash(at);
      const crashed = at;
      at = through;
      await cluster.run(2_000);
      client.open(at);
      void cluster.start(crashed);
      await cluster.until(() => cluster.hosts.every(({ node }) => node?.isServing === true));
    }
    await cluster.run(500);
    for (let turn = 0; turn < 20; turn++) client.read();
    expect(client.lastValues).toEqual(Object.fromEntries(expected));
    // A value that is repeated, or older than the one before, would break this.
    for (const values of client.values.values())
      expect(values).toEqual([...new Set(values)].toSorted((a, b) => Number(a) - Number(b)));
  });
});

test("a split is not noticed by readers, nor by one that was away meanwhile", async () => {
  const cluster = new PlacedCluster(3, { shards: 1 });
  await cluster.startAll();
  const present = new Watching(cluster, "key ");
  const away = new Watching(cluster, "key ");
  for (const client of [present, away]) client.open(1);
  const countAll = async (): Promise<void> => {
    for (let key = 0; key < 8; key++) await cluster.count(1, `key ${key}`);
  };
  await countAll();
  await cluster.run(100);
  away.read();
  let isSplit = false;
  void announceSplit(cluster.host(1).up, 0, SlotSet.of([[0, 8_191]])).then(() => (isSplit = true));
  await cluster.until(() => isSplit && cluster.hosts.every(({ node }) => node?.shards.map.shards.length === 2));
  await cluster.run(500);
  const late = new Watching(cluster, "key ");
  late.open(3);
  await countAll();
  await countAll();
  await cluster.run(500);
  away.open(2);
  await cluster.run(500);
  for (const client of [present, away, late]) client.read();
  expect([...late.values.values()]).toEqual(upTo(8).map(() => [2, 3]));
  expect(Object.fromEntries(present.values)).toEqual(
    Object.fromEntries(upTo(8).map((key) => [`key ${key - 1}`, upTo(3)])),
  );
  expect([present.gaps, away.gaps]).toEqual([0, 0]);
  expect(Object.fromEntries(away.values)).toEqual(Object.fromEntries(upTo(8).map((key) => [`key ${key - 1}`, [1, 3]])));
});

const hasEnded = ({ hosts }: PlacedCluster, shard: number): boolean =>
  hosts.every(({ node }) => node?.shards.map.endOf(shard) !== undefined);

test("a reader resumes after merges and splits with what it has missed, and a gap only for lost removals", async () => {
  const cluster = new PlacedCluster(1, { shards: 3 });
  await cluster.startAll();
  const node = cluster.host(1).up;
  const keys = upTo(12).map((number) => cluster.keyOf(number % 3, `key ${number}`));
  const [early, away, one] = [
    new Watching(cluster, "key "),
    new Watching(cluster, "key "),
    new Watching(cluster, keys[0] as string, false),
  ];
  const remove = async (name: string): Promise<void> => {
    await cluster.count(1, name);
    const key = bytesOf(name);
    void submit(node.shards.handler(node.shards.map.shardOf(keySlot(key))), {
      type: "delete",
      database: 0,
      keys: [key],
    });
    await cluster.run(100);
  };
  for (const client of [early, away, one]) client.open(1);
  early.notePosition();
  await remove(cluster.keyOf(2, "other"));
  for (const key of keys) await cluster.count(1, key);
  for (const client of [away, one]) client.read();
  for (const key of keys.slice(0, 6)) await cluster.count(1, key);
  await remove(keys[11] as string);
  for (const source of [2, 1]) {
    void requestMerge(node, source, source - 1);
    await cluster.until(() => hasEnded(cluster, source));
    await cluster.run(200);
  }
  void announceSplit(node, 0, SlotSet.of([[0, 8_191]]));
  await cluster.until(() => node.shards.map.shards.length === 2 && node.openShards?.find(1) === undefined, 15_000);
  // Each position in between is one to resume from.
  for (const client of [early, one, ...upTo(8).map(() => away)]) {
    client.open(1);
    await cluster.run(10);
    client.read(1);
  }
  expect(keys.map((key) => away.values.get(key))).toEqual([
    ...upTo(11).map((at) => (at <= 6 ? [1, 2] : [1])),
    [1, null],
  ]);
  expect([one.values.get(keys[0] as string)?.slice(-2), away.gaps, early.gaps]).toEqual([[1, 2], 0, 1]);
});

async function move(cluster: PlacedCluster, shard: number, nodes: readonly number[]): Promise<void> {
  await cluster.place(shard, nodes);
  await cluster.untilMoved(shard, nodes);
}

/** Publishes from a script on `key`, through node 1. */
async function publish(cluster: PlacedCluster, key: string, channel: Uint8Array, text: string): Promise<void> {
  const source = bytesOf("redis.call('PUBLISH', ARGV[1], ARGV[2])");
  const call = { database: 0, keys: [bytesOf(key)], args: [channel, bytesOf(text)], hash: sha1(source), source };
  const { shards } = cluster.host(1).up;
  let isSent: boolean | undefined;
  submit(shards.handler(shards.map.shardOf(keySlot(bytesOf(key)))), { type: "runScript", ...call }).then(
    () => (isSent = true),
    () => (isSent = false),
  );
  await cluster.until(() => isSent !== undefined);
  if (isSent === false) await publish(cluster, key, channel, text);
}

test("readers on every node get each single change and message, while a shard moves, is split, loses nodes, and is merged", async () => {
  const cluster = new PlacedCluster(5, { shards: 2 });
  await cluster.startAll();
  await move(cluster, 1, [1, 2, 3]);
  const keys = upTo(6).map((number) => cluster.keyOf(1, `key ${number}`));
  const ofPrefix = [1, 2, 4, 4].map((node) => ({ node, keys, client: new Watching(cluster, "key ") }));
  const ofKeys = keys.map((key) => ({ node: 1, keys: [key], client: new Watching(cluster, key, false) }));
  for (const { node, client } of [...ofPrefix, ...ofKeys]) client.open(node);
  // The channel's own slot is on another shard than the scripts that publish on it.
  const channel = { database: channelDatabases.plain, key: bytesOf(cluster.keyOf(0)), isPrefix: false };
  const subscribers = [1, 2, 4].map((node) => eventsOf(cluster, node).open(channel));
  await cluster.run(200);
  let rounds = 0;
  const countUntil = async (isDone: () => boolean): Promise<void> => {
    for (let more = 3; more > 0; more -= isDone() ? 1 : 0) {
      expect(++rounds).toBeLessThan(1_000);
      for (const key of keys) {
        let reply = await cluster.count(1, key);
        // These nodes have no router, which would send the command again after a split.
        while (reply.endsWith("/definite")) reply = await cluster.count(1, key);
        expect(reply).toBe(`1:${rounds}`);
      }
      await publish(cluster, keys[5] as string, channel.key, String(rounds));
    }
  };
  await cluster.place(1, [3, 4, 5]);
  await countUntil(() => cluster.remains(1).join() === "3,4,5");
  const leaving = keys.slice(3).map((key) => keySlot(bytesOf(key)));
  void announceSplit(cluster.host(1).up, 1, SlotSet.of(leaving.map((slot) => [slot, slot])));
  await countUntil(() => cluster.hosts.every(({ node }) => node?.shards.map.shards.length === 3));
  for (const node of [3, 5]) {
    cluster.crash(node);
    await countUntil(() => true);
    void cluster.start(node);
    await cluster.run(5_000);
  }
  for (const source of [2, 1]) {
    void requestMerge(cluster.host(1).up, source, source - 1);
    await countUntil(() => hasEnded(cluster, source));
  }
  await cluster.run(200);
  for (const { client, keys: own } of [...ofPrefix, ...ofKeys]) {
    client.read(10_000);
    const values = own === keys ? upTo(rounds) : [null, ...upTo(rounds)];
    expect(Object.fromEntries(client.values)).toEqual(Object.fromEntries(own.map((key) => [key, values])));
    expect(client.gaps).toBe(0);
  }
  for (const reader of subscribers) {
    const numbers = reader.takeMessages().map(({ message }) => Number(new TextDecoder().decode(message)));
    expect([reader.hasGap, numbers]).toEqual([false, upTo(rounds)]);
  }
});

test("a reader resumes on a node without a replica, and is ended when no replica answers any more", async () => {
  const cluster = new PlacedCluster(3, { shards: 2 });
  await cluster.startAll();
  await move(cluster, 1, [3]);
  const key = cluster.keyOf(1);
  const client = new Watching(cluster, "key");
  client.open(3);
  client.notePosition();
  for (let round = 0; round < 2; round++) await cluster.count(1, key);
  client.open(1);
  await cluster.run(10_000);
  client.read();
  expect([client.values.get(key), client.endedBecause]).toEqual([[2], undefined]);
  cluster.crash(3);
  await cluster.run(7_000);
  expect(client.endedBecause).toMatch(/cannot reach a replica of shard 1/);
});

test("a node that is cut off ends its readers, instead of leaving them without events", async () => {
  const cluster = new PlacedCluster(3, { shards: 1 });
  await cluster.startAll();
  const client = new Watching(cluster, "key");
  client.open(1);
  for (const node of [2, 3]) cluster.crash(node);
  await cluster.until(() => client.endedBecause !== undefined, 15_000);
  expect(client.endedBecause).toMatch(/cannot reach a replica of shard 0/);
});
