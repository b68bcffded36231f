/**
 * Frames that one member sends and receives. Those that are damaged, from another cluster or for another member are
 * dropped and counted.
 */
import { crc32 } from "node:zlib";
import { logIndex, memberId } from "@quipu/consensus";
import type { Network } from "@quipu/core";
import { decodePeerFrame, encodePeerFrame, type PeerMessage } from "@quipu/protocol";
import { describe, expect, test } from "vitest";
import { openPeerHub } from "../src/mod.ts";

/** The offset of the message type in a frame. */
const typeAt = 26;

const message: PeerMessage = { type: "checkpointed", group: 1, upTo: logIndex(5) };

function makeHub() {
  const sent: [number, Uint8Array][] = [];
  let onFrame: (from: number, frame: Uint8Array) => void = () => undefined;
  const network: Network = {
    listen: (_member, handler) => {
      onFrame = handler;
    },
    send: (to, frame) => void sent.push([to, frame]),
    peers: () => [2, 3],
  };
  const hub = openPeerHub({ network, cluster: 9, member: memberId(1) });
  return { hub, sent, arrive: (from: number, frame: Uint8Array) => onFrame(from, frame) };
}

const frame = (cluster: number, from: number, to: number): Uint8Array =>
  encodePeerFrame({ cluster, from: memberId(from), to: memberId(to), message });

test("a message arrives at the handler of its type, as it was sent", () => {
  const { hub, arrive } = makeHub();
  const got: unknown[] = [];
  hub.handle("checkpointed", (from, its) => got.push([from, its.upTo]));
  arrive(2, frame(9, 2, 1));
  expect(got).toEqual([[2, 5]]);
  expect(() => hub.handle("checkpointed", () => undefined)).toThrow("two handlers");
});

test("what is sent is a frame of this cluster; peers are those of the network", () => {
  const { hub, sent } = makeHub();
  hub.send(memberId(3), message);
  expect(sent).toEqual([[3, frame(9, 1, 3)]]);
  expect(hub.peers()).toEqual([2, 3]);
});

test("frames that are damaged, of another cluster, for or from another member, or without a handler are dropped and counted", () => {
  const { hub, arrive } = makeHub();
  const damaged = frame(9, 2, 1);
  damaged[damaged.length - 1] = (damaged.at(-1) ?? 0) ^ 1;
  arrive(2, damaged);
  arrive(2, new Uint8Array(0));
  arrive(2, frame(8, 2, 1));
  arrive(2, frame(9, 2, 1025));
  arrive(3, frame(9, 2, 1));
  arrive(2, frame(9, 2, 1));
  const expected = { passedOn: 0, damaged: 2, otherCluster: 1, otherAddressee: 1, otherSender: 1, unhandled: 1 };
  expect(hub.statistics()).toEqual(expected);
});

describe("where two members cannot hear each other", () => {
  const links = (from: number, hears: readonly number[], reaches: readonly number[]): Uint8Array =>
    encodePeerFrame({
      cluster: 9,
      from: memberId(from),
      to: memberId(1),
      message: { type: "links", hears: hears.map(memberId), reaches: reaches.map(memberId) },
    });
  const everyTick = 4;

  test("a third that reaches both is given what one says to the other, as long as that lasts", () => {
    const { hub, sent, arrive } = makeHub();
    /** Frames are also sent directly, because the outage may be brief. */
    const wayTo = (to: number): number | undefined => {
      sent.length = 0;
      hub.send(memberId(to), message);
      expect(sent.at(-1)).toEqual([to, frame(9, 1, to)]);
      return sent[0]?.[0];
    };
    arrive(2, links(2, [1, 3], [1, 3]));
    hub.routes.tick(everyTick, 1);
    expect([wayTo(2), wayTo(3)]).toEqual([2, 2]);
    expect([hub.routes.isLinkedWithAll(memberId(1)), hub.routes.isLinkedWithAll(memberId(2))]).toEqual([false, true]);
    arrive(3, links(3, [1, 2], [1, 2]));
    hub.routes.tick(everyTick, 1);
    expect([wayTo(2), wayTo(3), hub.routes.isLinkedWithAll(memberId(1))]).toEqual([2, 3, true]);
    // 3 hears this member no more, and says so.
    arrive(3, links(3, [2], [2]));
    hub.routes.tick(everyTick, 1);
    expect([wayTo(2), wayTo(3)]).toEqual([2, 2]);
    for (let tick = 0; tick <= everyTick; tick++) hub.routes.tick(everyTick, 1);
    expect([wayTo(2), wayTo(3)]).toEqual([2, 3]);
  });

  test("a node heartbeat keeps what its sender said fresh, so while nothing changes that is said rarely", () => {
    const { hub, sent, arrive } = makeHub();
    const nodeHeartbeat: PeerMessage = { type: "nodeHeartbeat", incarnation: 5 };
    const ofPeer = encodePeerFrame({ cluster: 9, from: memberId(2), to: memberId(1), message: nodeHeartbeat });
    const isPassedOn = (): boolean => {
      sent.length = 0;
      arrive(3, frame(9, 3, 2));
      return sent.length === 1;
    };
    arrive(2, links(2, [1], [1]));
    const ticks = 40;
    for (let tick = 0; tick < ticks; tick++) {
      hub.send(memberId(2), nodeHeartbeat);
      arrive(2, ofPeer);
      hub.routes.beat();
      hub.routes.tick(everyTick, 1);
    }
    const said = sent.filter(([to, bytes]) => to === 2 && decodePeerFrame(bytes)?.message.type === "links");
    expect(said.length).toBeGreaterThanOrEqual(ticks / everyTick);
    expect(said.length).toBeLessThan(ticks / 2);
    expect(isPassedOn()).toBe(true);
    for (let tick = 0; tick <= everyTick; tick++) hub.routes.tick(everyTick, 1);
    expect(isPassedOn()).toBe(false);
  });

  test("one that is reached only so is among the peers", () => {
    const { hub, arrive } = makeHub();
    arrive(2, links(2, [1, 1028], [1, 1028]));
    hub.routes.tick(everyTick, 1);
    expect(hub.peers()).toEqual([2, 3, 1028]);
  });

  test("the third passes on what comes from its sender, to whom it reaches, and nothing that was passed on before", () => {
    const { hub, sent, arrive } = makeHub();
    arrive(3, frame(9, 3, 2));
    expect(sent).toEqual([]);
    arrive(2, links(2, [1], [1]));
    arrive(3, frame(9, 3, 2));
    expect(sent).toEqual([[2, frame(9, 3, 2)]]);
    arrive(3, frame(9, 4, 2));
    expect(sent).toHaveLength(1);
    expect(hub.statistics()).toMatchObject({ passedOn: 1, otherAddressee: 2 });
  });

  test("a relayed frame is accepted from a member that hears its sender", () => {
    const { hub, arrive } = makeHub();
    const got: unknown[] = [];
    hub.handle("checkpointed", (from) => got.push(from));
    arrive(2, frame(9, 3, 1));
    arrive(2, links(2, [1, 3], [1, 3]));
    arrive(2, frame(9, 3, 1));
    // Link reports are never accepted through a relay.
    arrive(2, links(3, [], []));
    expect(got).toEqual([3]);
    expect(hub.statistics().otherSender).toBe(2);
  });
});

test("a message of a type that only newer versions know is passed over, and nothing counts as damaged", () => {
  const { hub, arrive } = makeHub();
  const bytes = frame(9, 2, 1);
  bytes[typeAt] = 200;
  new DataView(bytes.buffer, bytes.byteOffset).setUint32(4, crc32(bytes.subarray(8)), true);
  arrive(2, bytes);
  expect(hub.statistics()).toMatchObject({ damaged: 0, unhandled: 1 });
});

test("a message to oneself arrives without the network, and not before send has returned", async () => {
  const { hub, sent } = makeHub();
  const got: number[] = [];
  hub.handle("checkpointed", (from) => got.push(from));
  hub.send(memberId(1), message);
  expect(got).toEqual([]);
  await Promise.resolve();
  expect(got).toEqual([1]);
  expect(sent).toEqual([]);
});
