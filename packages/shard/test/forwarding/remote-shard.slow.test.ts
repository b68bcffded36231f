/** A node without a replica of a shard serves its keys through one that has a replica. */
import { ByteReader, lsn } from "@quipu/core";
import { slotCount, SlotSet } from "@quipu/routing";
import { type Command, type OutcomeValue, ownedId, resourceBits } from "@quipu/state";
import { afterEach, expect, test } from "vitest";
import type { RemoteShard } from "../../src/forwarding/remote-shard.ts";
import { decodeAnswer } from "../../src/forwarding/requests.ts";
import type { ReturnedRequest } from "../../src/replica/returned-requests.ts";
import { RecordingCaller } from "../../src/testing/recording-caller.ts";
import { finishStep, prepareStep } from "../prepared-steps.ts";
import { get, text } from "../replica-world.ts";
import { ForwardingWorld, type ForwardingWorldOptions } from "./forwarding-world.ts";

let world: ForwardingWorld;

async function open(options: ForwardingWorldOptions = {}): Promise<ForwardingWorld> {
  world = await ForwardingWorld.open(options);
  return world;
}

afterEach(() => {
  expect(world.fatal).toEqual([]);
});

export function add(remoteShard: RemoteShard, caller: RecordingCaller, tag: number, key: string, delta = 1): void {
  const bytes = text(key);
  remoteShard.submit(caller, tag, { type: "add", database: 0, bytes, start: 0, end: bytes.length, delta });
}

test("commands, reads and replies of the caller's own keep their order", async () => {
  await open();
  const remoteShard = world.remoteShard();
  const caller = new RecordingCaller();
  add(remoteShard, caller, 1, "a");
  add(remoteShard, caller, 2, "a");
  remoteShard.submit(caller, 3, { type: "readInOrder", operation: get("a") });
  remoteShard.submit(caller, 4, { type: "localReply" });
  add(remoteShard, caller, 5, "a", 5);
  remoteShard.submit(caller, 6, { type: "write", command: { type: "delete", database: 0, keys: [text("a")] } });
  await world.pass(100, () => caller.replies.length === 6);
  expect(caller.replies).toEqual(["1:1", "2:2", "3:2", "4:localReply", "5:7", "6:1"]);
  remoteShard.submit(caller, 7, { type: "read", operation: get("a") });
  await world.pass(100, () => caller.replies.length === 7);
  expect(caller.replies.at(-1)).toBe("7:nil");
});

test("additions of one delta to one key are one run in the log, and its outcome travels once", async () => {
  await open();
  const remoteShard = world.remoteShard();
  const callers = Array.from({ length: 100 }, () => new RecordingCaller());
  const before = world.common.entries.length;
  for (const [tag, caller] of callers.entries()) add(remoteShard, caller, tag, "a");
  await world.pass(100, () => callers.every(({ replies }) => replies.length === 1));
  expect(callers.map(({ replies }) => replies[0])).toEqual(callers.map((_, tag) => `${tag}:${tag + 1}`));
  expect(world.common.entries.length).toBe(before + 1);
});

test("commands that arrive while a record is in flight share the next one", async () => {
  await open();
  const remoteShard = world.remoteShard();
  const caller = new RecordingCaller();
  add(remoteShard, caller, 0, "a");
  await world.pass(100, () => caller.replies.length === 1);
  const before = world.common.entries.length;
  for (let tag = 1; tag <= 10; tag++) {
    add(remoteShard, caller, tag, `key ${tag}`);
    await world.clock.settle();
  }
  await world.pass(100, () => caller.replies.length === 11);
  expect([caller.replies.length, world.common.entries.length - before]).toEqual([11, 2]);
});

test("a host dies after it has appended a record: another one has the outcomes, and the caller sees no error", async () => {
  await open();
  const remoteShard = world.remoteShard();
  const caller = new RecordingCaller();
  add(remoteShard, caller, 1, "a");
  await world.pass(100, () => caller.replies.length === 1);
  const used = world.sent.findLast((message) => message.endsWith("shardReply"))?.split(" ")[0];
  const host = world.hosts.find(({ member }) => String(member) === used);
  world.filter = (from, _to, message) => !(from === host?.member && message.type === "shardReply");
  const before = world.common.entries.length;
  add(remoteShard, caller, 2, "a");
  await world.pass(100, () => world.common.entries.length > before);
  expect(caller.replies).toHaveLength(1);
  if (host !== undefined) world.kill(host);
  await world.pass(3_000, () => caller.replies.length === 2);
  expect(caller.replies).toEqual(["1:1", "2:2"]);
});

test("a search whose node goes silent is repeated at another one", async () => {
  await open();
  const remoteShard = world.remoteShard();
  const caller = new RecordingCaller();
  add(remoteShard, caller, 1, "a");
  await world.pass(100, () => caller.replies.length === 1);
  const used = world.sent.findLast((message) => message.endsWith("shardReply"))?.split(" ")[0];
  world.filter = (from) => String(from) !== used;
  const searched = remoteShard.search({ type: "rules" }).catch(String);
  await world.pass(3_000);
  expect(await searched).toMatchObject({ rules: { version: 0 } });
});

/** Returns the replies to a caller whose outcomes all replicas forget, and to the next caller. */
async function afterForgetting(aside: number): Promise<readonly (readonly string[])[]> {
  await open({ forwardingLimits: { rememberedMax: 0 } });
  for (const host of world.hosts.slice(0, aside)) host.isAside = true;
  const remoteShard = world.remoteShard();
  const [first, second] = [new RecordingCaller(), new RecordingCaller()];
  // The services' replies with outcomes are lost.
  const reader = new ByteReader();
  world.filter = (_from, _to, message) => {
    if (message.type !== "shardReply" || message.rpc.kind !== "reply") return true;
    reader.reset(message.rpc.body.data);
    return decodeAnswer(reader).answer.type !== "applied";
  };
  add(remoteShard, first, 1, "a");
  remoteShard.submit(first, 2, { type: "readInOrder", operation: get("a") });
  await world.pass(3_000, () => first.replies.length === 2);
  const firstReplies = [...first.replies];
  world.filter = () => true;
  add(remoteShard, second, 1, "a");
  await world.pass(3_000, () => second.replies.length === 1);
  return [firstReplies, second.replies];
}

test.each([0, 1])(
  "if no replica remembers an outcome, its caller hears INDOUBT, and others go on (%i aside)",
  async (aside) => {
    const expected = [["1:!INDOUBT/unknown", "2:!OVERLOADED/definite"], ["1:2"]];
    expect(await afterForgetting(aside)).toEqual(expected);
  },
);

test.each([0, 1])(
  "a forgotten outcome of a command that waited is a failure, not its reply (%i aside)",
  async (aside) => {
    await open({ forwardingLimits: { rememberedMax: 0 } });
    for (const host of world.hosts.slice(0, aside)) host.isAside = true;
    const [remoteShard, caller] = [world.remoteShard(), new RecordingCaller()];
    const deadlineMs = world.clock.wallMs() + 5_000;
    const step = (command: Command): void =>
      world.hosts[0]?.replica?.submit(new RecordingCaller(), 0, { type: "write", command });
    step(prepareStep(1, deadlineMs, [{ type: "append", database: 0, key: text("a"), value: text("1") }]));
    await world.pass(10);
    add(remoteShard, caller, 1, "a");
    await world.pass(100);
    expect(caller.replies).toEqual([]);
    // The command runs while no reply gets through.
    world.filter = (_from, _to, message) => message.type !== "shardReply";
    step(finishStep(1, deadlineMs));
    await world.pass(1_500);
    world.filter = () => true;
    await world.pass(3_000, () => caller.replies.length === 1);
    expect(caller.replies).toHaveLength(1);
    remoteShard.submit(caller, 2, { type: "read", operation: get("a") });
    await world.pass(3_000, () => caller.replies.length === 2);
    expect(caller.replies).toEqual(["1:!INDOUBT/unknown", "2:2"]);
  },
);

test("without any host, callers hear that nothing was changed", async () => {
  await open();
  const remoteShard = world.remoteShard();
  const caller = new RecordingCaller();
  for (const host of world.hosts) world.kill(host);
  add(remoteShard, caller, 1, "a");
  remoteShard.submit(new RecordingCaller(), 1, { type: "read", operation: get("a") });
  await world.pass(8_000, () => caller.replies.length === 1);
  expect(caller.replies).toEqual(["1:!NOQUORUM/definite"]);
});

test("a reply that takes several messages arrives whole", async () => {
  await open();
  const remoteShard = world.remoteShard();
  const caller = new RecordingCaller();
  const value = new Uint8Array(1_000_000).fill(120);
  const set = {
    type: "set",
    database: 0,
    value,
    condition: "always",
    returnPrevious: false,
    expiry: { type: "clear" },
  } as const;
  remoteShard.submit(caller, 1, { type: "write", command: { ...set, key: text("a") } });
  await world.pass(100, () => caller.replies.length === 1);
  const keys = new Array<Uint8Array>(16).fill(text("a"));
  const outcomes: OutcomeValue[] = [];
  const taker = Object.assign(new RecordingCaller(), { deliver: (_: number, of: OutcomeValue) => outcomes.push(of) });
  remoteShard.submit(taker, 2, { type: "read", operation: { type: "getMany", database: 0, keys } });
  await world.pass(1_000, () => outcomes.length === 1);
  const [outcome] = outcomes;
  const lengths =
    outcome?.type === "array" ? outcome.items.map((item) => item.type === "bytes" && item.value.length) : [];
  expect(lengths).toEqual(keys.map(() => value.length));
});

test("a session read waits until the host has its position", async () => {
  await open();
  const remoteShard = world.remoteShard();
  const caller = new RecordingCaller();
  add(remoteShard, caller, 1, "a");
  await world.pass(100, () => caller.replies.length === 1);
  const position = remoteShard.deliveringLsn;
  expect(position).toBe(world.common.entries.length);
  remoteShard.submit(caller, 2, { type: "readAfter", operation: get("a"), position });
  await world.pass(100, () => caller.replies.length === 2);
  expect(caller.replies[1]).toBe("2:1");
});

test("session reads never go back, also if the next host is behind", async () => {
  await open();
  const remoteShard = world.remoteShard();
  const caller = new RecordingCaller();
  const [late, ...others] = world.hosts;
  if (late === undefined) throw new Error("a world without hosts");
  add(remoteShard, caller, 1, "a");
  await world.pass(100, () => caller.replies.length === 1);
  late.log.connected = false;
  add(remoteShard, caller, 2, "a");
  await world.pass(5_000, () => caller.replies.length === 2);
  for (const host of others) world.kill(host);
  remoteShard.submit(caller, 3, { type: "readAfter", operation: get("a"), position: lsn(0) });
  await world.pass(3_000);
  expect(caller.replies).toEqual(["1:1", "2:2"]);
  late.log.connected = true;
  late.log.deliver();
  await world.pass(10_000, () => caller.replies.length === 3);
  expect(caller.replies[2]).toBe("3:2");
});

test("the leader of the shard becomes the host", async () => {
  await open();
  const remoteShard = world.remoteShard();
  const caller = new RecordingCaller();
  const hostOf = (): string | undefined =>
    world.sent.findLast((message) => message.endsWith("shardReply"))?.split(" ")[0];
  for (const { member } of world.hosts) {
    world.leader = member;
    for (let tag = 0; tag < 3; tag++) {
      add(remoteShard, caller, tag, "a");
      await world.pass(3_000);
    }
    expect(hostOf()).toBe(String(member));
  }
});

test("after a split of the shard, commands that were routed before are returned once the node has the new map", async () => {
  await open();
  const remoteShard = world.remoteShard();
  const caller = new RecordingCaller();
  add(remoteShard, caller, 1, "a");
  await world.pass(100, () => caller.replies.length === 1);
  const staying = SlotSet.of([[0, slotCount - 1]]).without(SlotSet.of([[0, 0]]));
  const split = { type: "split", child: 9, epoch: 2, base: 2 ** 36, leaving: SlotSet.of([[0, 0]]), staying } as const;
  world.hosts[0]?.replica?.submit(new RecordingCaller(), 1, { type: "write", command: split });
  await world.pass(100, () => world.hosts.every(({ replica }) => replica?.machine.epoch === 2));
  add(remoteShard, caller, 2, "a");
  await world.pass(3_000, () => world.epochsRefused.length > 0);
  expect(world.epochsRefused[0]).toBe(1);
  const returned: ReturnedRequest[] = [];
  void remoteShard.changeOver((commands) => {
    returned.push(...commands);
    world.epoch = 2;
  });
  await world.pass(3_000, () => returned.length > 0);
  expect(returned.map(({ tag, request }) => [tag, request.type])).toEqual([[2, "write"]]);
  add(remoteShard, caller, 3, "a");
  await world.pass(3_000, () => caller.replies.length === 2);
  expect(caller.replies).toEqual(["1:1", "3:2"]);
});

test("a node takes the new map after a split even if its last record is refused", async () => {
  await open();
  const [remoteShard, caller] = [world.remoteShard(), new RecordingCaller()];
  for (const host of world.hosts) world.kill(host);
  add(remoteShard, caller, 1, "a");
  await world.pass(10);
  let returned: readonly ReturnedRequest[] | undefined;
  void remoteShard.changeOver((commands) => void (returned = commands));
  add(remoteShard, caller, 2, "a");
  await world.pass(10);
  expect(returned).toBeUndefined();
  await world.pass(8_000, () => returned !== undefined);
  expect([caller.replies, returned]).toEqual([["1:!NOQUORUM/definite", "2:!NOQUORUM/definite"], []]);
});

test("a host counts what users have, and finds their holds, for a guest", async () => {
  await open();
  const [remoteShard, caller] = [world.remoteShard(), new RecordingCaller()];
  const hold = (id: string): Command => {
    const terms = { lifetimeMs: 60_000, owner: null, upTo: false, spread: null };
    return { type: "hold", database: 2, key: text(id), amounts: [{ key: text(`${id}n`), delta: 1 }], ...terms };
  };
  const command = { type: "add", database: 0, key: text("a:2"), delta: 1 } as const;
  const once = { type: "once", id: ownedId("b", text("k")), retentionMs: 60_000, bornAtMs: null, command } as const;
  for (const each of [hold("a:{1}"), hold("b:{1}"), once])
    remoteShard.submit(caller, 0, { type: "write", command: each });
  await world.pass(100, () => caller.replies.length === 3);
  const users = ["a", "b"].map((name) => ({ name, prefixes: [text("none"), text(`${name}:`)] }));
  const searches = Promise.all([
    remoteShard.search({ type: "usage", users, resources: resourceBits.keys | resourceBits.holds }),
    remoteShard.search({ type: "holds", prefixes: [text("none"), text("a:")], untilMs: remoteShard.stampNowMs() }),
    remoteShard.search({ type: "holds", prefixes: [text("a:")], untilMs: 0 }),
  ]);
  await world.pass(20);
  const [{ usage }, { holds }, earlier] = await searches;
  expect(usage).toMatchObject([
    { keys: 2, holds: 1, idempotencyKeys: 0, usedUpShares: 0 },
    { keys: 1, holds: 1, idempotencyKeys: 1, usedUpShares: 0 },
    { keys: 3, holds: 2, idempotencyKeys: 1 },
  ]);
  expect([holds, earlier.holds]).toEqual([[{ database: 2, key: text("a:{1}") }], []]);
});

test.each([
  ["readInOrder", "!INDOUBT"],
  ["read", "!OVERLOADED/definite"],
] as const)("a gigabyte of replies to %s ends no replica, and short replies still arrive", async (type, refusal) => {
  await open({ forwardingLimits: { replyBytesMax: 1_500_000 } });
  const remoteShard = world.remoteShard();
  const [caller, other] = [new RecordingCaller(), new RecordingCaller()];
  const value = new Uint8Array(1_000_000).fill(120);
  remoteShard.submit(other, 1, { type: "write", command: { type: "append", database: 0, key: text("a"), value } });
  await world.pass(100, () => other.replies.length === 1);
  const deliver = caller.deliver.bind(caller);
  caller.deliver = (tag, outcome) => deliver(tag, outcome.type === "bytes" ? { type: "ok" } : outcome);
  for (let count = 0; count < 1_100; count++) remoteShard.submit(caller, 0, { type, operation: get("a") });
  remoteShard.submit(other, 2, { type, operation: get("b") });
  await world.pass(1_000, () => caller.replies.length === 1_100 && other.replies.length === 2);
  expect([...new Set(caller.replies)]).toEqual(["0:ok", `0:${refusal}`]);
  expect(other.replies).toEqual(["1:1000000", "2:nil"]);
});

test("reads with long keys travel in several messages, and one that fits into none fails alone", async () => {
  await open();
  const remoteShard = world.remoteShard();
  const caller = new RecordingCaller();
  for (const count of [70, 70, 140, 1]) {
    const keys = new Array<Uint8Array>(count).fill(new Uint8Array(65_000));
    remoteShard.submit(caller, count, { type: "read", operation: { type: "exists", database: 0, keys } });
  }
  await world.pass(1_000, () => caller.replies.length === 4);
  expect(caller.replies).toEqual(["70:0", "70:0", "140:!VALUE_TOO_LARGE/definite", "1:0"]);
});

test("session reads of large values share their room, which is free again a moment later", async () => {
  await open({ forwardingLimits: { replyBytesMax: 1_500 } });
  const remoteShard = world.remoteShard();
  const caller = new RecordingCaller();
  const value = new Uint8Array(1_000).fill(120);
  remoteShard.submit(caller, 0, { type: "write", command: { type: "append", database: 0, key: text("a"), value } });
  await world.pass(100, () => caller.replies.length === 1);
  for (const refusals of [1, 2]) {
    for (const tag of [1, 2, 3])
      remoteShard.submit(caller, tag, { type: "readAfter", position: lsn(1), operation: get("a") });
    await world.pass(300);
    expect(caller.replies.filter((reply) => reply.includes("OVERLOADED"))).toHaveLength(refusals);
  }
});
