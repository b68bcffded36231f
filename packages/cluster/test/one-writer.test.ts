/**
 * In a cluster in a datastore, the leader writes for all nodes and reports the results to them.
 */
import { memberId, type MemberId } from "@quipu/consensus";
import { lsn, QuipuError, SeededRandom } from "@quipu/core";
import { type Loglet, memoryEngine, type PeerHub } from "@quipu/log";
import type { PeerMessage } from "@quipu/protocol";
import { ManualClock } from "@quipu/shard/testing";
import { beforeEach, describe, expect, test } from "vitest";
import { OneWriter } from "../src/datastore/one-writer.ts";

type Handler = (from: MemberId, message: PeerMessage) => void;

/** Two nodes that receive each other's messages at once, unless a message is lost. Tickets always arrive. */
class World {
  readonly clock = new ManualClock();
  readonly sent: string[] = [];
  leader: MemberId | undefined = memberId(1);
  passes: (message: PeerMessage) => boolean = () => true;
  /** Messages that were held back; the test delivers them later or never. */
  readonly held: (() => void)[] = [];
  readonly #random = new SeededRandom(1);
  readonly #engine = memoryEngine();
  readonly #handlers: Map<string, Handler> = new Map();
  readonly #parameters = this.#engine.prepare();

  /** The log of one node; `appends` counts the appends that this node wrote itself. */
  async open(member: number): Promise<{ readonly log: Loglet; readonly appends: () => number; inner: Loglet }> {
    const writer = new OneWriter({
      shard: 0,
      link: this.#hub(memberId(member)),
      clock: this.clock,
      random: this.#random,
      leader: () => this.leader,
    });
    const parameters = await this.#parameters;
    const inner = await this.#engine.open(parameters);
    let appends = 0;
    const append = inner.append.bind(inner);
    inner.append = (records) => {
      appends += 1;
      return append(records);
    };
    const log = writer.add(inner, parameters);
    return { log, inner, appends: () => appends };
  }

  #hub(member: MemberId): PeerHub {
    return {
      member,
      peers: () => [memberId(1), memberId(2)].filter((other) => other !== member),
      near: () => [],
      handleDown: () => undefined,
      send: (to, message) => {
        const isHandshake = "rpc" in message && "nonce" in message.rpc;
        if (!isHandshake) this.sent.push(`${member} to ${to}: ${message.type}`);
        const deliver = (): void => this.#handlers.get(`${to} ${message.type}`)?.(member, message);
        if (isHandshake || this.passes(message)) queueMicrotask(deliver);
        else this.held.push(deliver);
      },
      handle: (type, handler) => void this.#handlers.set(`${member} ${type}`, handler as Handler),
      routes: {} as PeerHub["routes"],
      statistics: () => ({ passedOn: 0, damaged: 0, otherCluster: 0, otherAddressee: 0, otherSender: 0, unhandled: 0 }),
    };
  }
}

const record = Uint8Array.of(1);

describe("one writer", () => {
  let world: World;
  let one: Awaited<ReturnType<World["open"]>>;
  let two: Awaited<ReturnType<World["open"]>>;
  beforeEach(async () => {
    world = new World();
    one = await world.open(1);
    two = await world.open(2);
  });

  test("the leader writes the records of another node, which gets the positions", async () => {
    expect(await one.log.append([record])).toEqual({ first: 1, last: 1 });
    expect(await two.log.append([record, record])).toEqual({ first: 2, last: 3 });
    expect([one.appends(), two.appends()]).toEqual([2, 0]);
    expect(world.sent).toEqual(["2 to 1: serviceAppend", "1 to 2: serviceAppendReply"]);
  });

  test("a node writes itself if there is no leader, or if the leader does not know that it leads", async () => {
    world.leader = undefined;
    expect(await two.log.append([record])).toEqual({ first: lsn(1), last: lsn(1) });
    expect(world.sent).toEqual([]);
    world.leader = memberId(1);
    world.passes = (message) => {
      if (message.type === "serviceAppend") world.leader = memberId(2);
      return true;
    };
    expect(await two.log.append([record])).toEqual({ first: lsn(2), last: lsn(2) });
    expect([one.appends(), two.appends()]).toEqual([0, 2]);
  });

  test("if the leader finds the log sealed, the other node gets this result and does not retry", async () => {
    await one.inner.seal();
    await expect(two.log.append([record])).rejects.toMatchObject({ code: "LOG_SEALED", outcome: "definite" });
    expect([one.appends(), two.appends()]).toEqual([1, 0]);
  });

  test.each(["serviceAppend", "serviceAppendReply"] as const)(
    "after a lost %s, the outcome of the append is unknown",
    async (lost) => {
      world.passes = ({ type }) => type !== lost;
      const appended = two.log.append([record]);
      const heard = expect(appended).rejects.toMatchObject({ code: "LOG_APPEND_UNKNOWN", outcome: "unknown" });
      await world.clock.settle();
      world.clock.advance(3_000);
      await heard;
      expect(one.appends()).toBe(lost === "serviceAppend" ? 0 : 1);
    },
  );

  test("records are in the order of the calls, although their messages are reordered and duplicated", async () => {
    world.passes = ({ type }) => type !== "serviceAppend";
    const appended = [two.log.append([record]), two.log.append([record]), two.log.append([record])];
    await world.clock.settle();
    const [first, second, third] = world.held;
    for (const deliver of [first, third, first, second, third]) deliver?.();
    expect(await Promise.all(appended)).toEqual([1, 2, 3].map((at) => ({ first: at, last: at })));
    expect([one.appends(), two.appends()]).toEqual([3, 0]);
    world.passes = () => true;
    expect(await two.log.append([record])).toEqual({ first: 4, last: 4 });
    expect(one.appends()).toBe(4);
  });

  test("a restarted leader neither repeats nor refuses an append that its earlier process has written", async () => {
    await two.log.append([record]);
    world.passes = ({ type }) => type !== "serviceAppendReply";
    const heard = expect(two.log.append([record])).rejects.toMatchObject({ outcome: "unknown" });
    await world.clock.settle();
    const restarted = await world.open(1);
    world.passes = () => true;
    world.clock.advance(500);
    await heard;
    expect([one.appends(), restarted.appends(), two.appends()]).toEqual([2, 0, 0]);
    expect(await two.log.append([record])).toEqual({ first: 3, last: 3 });
  });

  test("after a refusal, the node writes that append and the later ones in order, and then asks the leader again", async () => {
    world.passes = ({ type }) => type !== "serviceAppend";
    const appended = [two.log.append([record]), two.log.append([record]), two.log.append([record])];
    await world.clock.settle();
    for (const [at, deliver] of world.held.entries()) {
      world.leader = at === 1 ? undefined : memberId(1);
      deliver();
    }
    expect(await Promise.all(appended)).toEqual([1, 2, 3].map((at) => ({ first: at, last: at })));
    world.passes = () => true;
    await two.log.append([record]);
    expect([one.appends(), two.appends()]).toEqual([2, 2]);
  });

  test("an append that failed at the leader is written directly, unless a later one is in the log", async () => {
    const append = one.inner.append.bind(one.inner);
    let calls = 0;
    one.inner.append = (records) =>
      ++calls === 2 ? append(records) : Promise.reject(new QuipuError("OVERLOADED", "throttled"));
    const appended = await Promise.allSettled([1, 2, 3].map(() => two.log.append([record])));
    expect(appended).toMatchObject([
      { reason: { code: "OVERLOADED", outcome: "definite" } },
      { value: { first: 1 } },
      { value: { first: 2 } },
    ]);
    expect([one.appends(), two.appends()]).toEqual([1, 1]);
  });

  test("after a timeout, the node writes by itself for a while", async () => {
    world.passes = () => false;
    const heard = expect(two.log.append([record])).rejects.toMatchObject({ outcome: "unknown" });
    await world.clock.settle();
    world.clock.advance(3_000);
    await heard;
    world.passes = () => true;
    await two.log.append([record]);
    world.clock.advance(30_000);
    await two.log.append([record]);
    expect([one.appends(), two.appends()]).toEqual([1, 1]);
  });

  test("a replaced leader gets no new appends, and the outcome of those in progress is unknown at once", async () => {
    world.passes = ({ type }) => type !== "serviceAppend";
    const lost = two.log.append([record]);
    const heard = expect(lost).rejects.toMatchObject({ code: "LOG_APPEND_UNKNOWN" });
    world.leader = memberId(2);
    const later = two.log.append([record]);
    await world.clock.settle();
    expect(two.appends()).toBe(0);
    world.clock.advance(100);
    await heard;
    expect(await later).toEqual({ first: 1, last: 1 });
  });

  test("closing a log ends all waiting calls", async () => {
    world.passes = () => false;
    const appended = two.log.append([record]);
    await two.log.close();
    await expect(appended).rejects.toMatchObject({ code: "SHUTTING_DOWN", outcome: "unknown" });
  });
});
