/** Tests requests between nodes when the receiver may die before it answers. */
import { type PeerStatus, QuipuError, SeededRandom } from "@quipu/core";
import { decodeControl } from "@quipu/protocol";
import { ManualClock } from "@quipu/shard/testing";
import { expect, test } from "vitest";
import { ControlChannel } from "../src/peers/control-channel.ts";
import type { NodeReport } from "../src/peers/node-report.ts";

const messageOf = (payload: Uint8Array): unknown => (decodeControl(payload) as { message: unknown }).message;

const idleClock = {
  monotonicMs: () => 0,
  wallMs: () => 0,
  endOfTurn: () => undefined,
  setTimer: () => () => undefined,
};

const random = new SeededRandom(7);

const handler = { host: "127.0.0.1", port: 1 };
const report: NodeReport = {
  version: "0",
  member: 1,
  incarnation: 1,
  ready: true,
  phase: "serving",
  role: "follower",
  term: 1,
  leader: 1,
  members: [1],
  appliedPosition: 1,
  committedPosition: 1,
  resp: handler,
  http: handler,
};

/** One node has sent a request to another. The test controls the link. */
function asked() {
  let timer = (): void => undefined;
  let nowMs = 0;
  const clock = {
    monotonicMs: () => nowMs,
    wallMs: () => nowMs,
    endOfTurn: () => undefined,
    setTimer: (delayMs: number, callback: () => void) => {
      timer = () => {
        nowMs += delayMs;
        callback();
      };
      return () => undefined;
    },
  };
  const peer = { name: "n2", reachable: true };
  const channel = new ControlChannel("n1", { clock, random });
  channel.attach({ peers: () => [peer as PeerStatus], sendControl: () => undefined });
  const outcome: { error?: QuipuError } = {};
  channel.request("n2", {}).catch((error: QuipuError) => (outcome.error = error));
  const passes = async (seconds: number): Promise<string | undefined> => {
    for (let second = 0; second < seconds; second++) timer();
    await new Promise((resolve) => setImmediate(resolve));
    return outcome.error?.message;
  };
  return { peer, passes, outcome };
}

test("the node waits for a slow answer, and through a short interruption of the link", async () => {
  const { peer, passes, outcome } = asked();
  expect(await passes(10)).toBeUndefined();
  peer.reachable = false;
  expect(await passes(1)).toBeUndefined();
  peer.reachable = true;
  expect(await passes(13)).toBeUndefined();
  expect(await passes(1)).toContain("n2 did not respond in time");
  expect(outcome.error).toMatchObject({ code: "INDOUBT", outcome: "unknown" });
});

test("the node stops waiting if the other one is unreachable", async () => {
  const away = asked();
  away.peer.reachable = false;
  expect(await away.passes(2)).toContain("n2 disconnected before it responded");
});

test("nodes without a direct link send requests, answers and reports through a third one", async () => {
  const names = ["n1", "n2", "n3"];
  const reported: string[] = [];
  let relays: readonly number[] = [];
  const hasLink = (from: string, to: string): boolean => from !== to && from + to !== "n1n2" && from + to !== "n2n1";
  const channels = names.map((name) => {
    const channel = new ControlChannel(name, {
      clock: idleClock,
      random,
      relaysTo: () => relays,
      onReport: (from) => reported.push(`${name} has the report of ${from}`),
      onRequest: (from, request) => Promise.resolve(`${name} has heard ${String(request)} from ${from}`),
    });
    const peers = names.map((other, at) => ({ name: other, node: at + 1, reachable: hasLink(name, other) }));
    channel.attach({
      peers: () => peers.filter((peer) => peer.name !== name) as PeerStatus[],
      sendControl: (to, payload) => {
        if (hasLink(name, to)) queueMicrotask(() => channels[names.indexOf(to)]?.receive(name, messageOf(payload)));
      },
    });
    return channel;
  });
  const n1 = channels[0] as ControlChannel;
  expect(n1.peers()[0]).toMatchObject({ reachable: false, through: undefined });
  relays = [3];
  expect(n1.peers()[0]).toMatchObject({ reachable: true, through: "n3" });
  expect(await n1.request("n2", "a question")).toBe("n2 has heard a question from n1");
  n1.sendReport(n1.peers(), report);
  await new Promise((resolve) => setImmediate(resolve));
  expect(reported).toEqual(["n3 has the report of n1", "n2 has the report of n1"]);
});

/**
 * Two linked nodes, which answer a request with the number of executed ones. `start` begins a process of one, and
 * `isLost` decides about each message by its kind.
 */
function pair(isLost: (kind: string) => boolean) {
  const clock = new ManualClock();
  const channels = new Map<string, ControlChannel>();
  let executed = 0;
  const start = (name: string): ControlChannel => {
    const channel = new ControlChannel(name, { clock, random, onRequest: () => Promise.resolve(++executed) });
    channel.attach({
      peers: () => [{ name: name === "n1" ? "n2" : "n1", reachable: true } as PeerStatus],
      sendControl: (to, payload) => {
        const message = messageOf(payload);
        if (!isLost((message as { rpc: { kind: string } }).rpc.kind)) channels.get(to)?.receive(name, message);
      },
    });
    channels.set(name, channel);
    return channel;
  };
  const pass = async (seconds: number): Promise<void> => {
    for (let second = 0; second < seconds; second++) {
      await clock.settle();
      clock.advance(1_000);
    }
  };
  start("n2");
  return { n1: start("n1"), start, pass, executed: () => executed };
}

test("a request is executed once and answered although the first requests and answers are lost", async () => {
  const lost = ["open", "opened", "call", "reply", "reply"];
  const { n1, pass, executed } = pair((kind) => kind === lost[0] && lost.shift() !== undefined);
  const answer = n1.request("n2", "transfer");
  await pass(5);
  expect([await answer, executed(), lost]).toEqual([1, 1, []]);
});

test("a restarted node does not execute a request again, and the sender stops waiting", async () => {
  const { n1, start, pass, executed } = pair((kind) => kind === "reply");
  const answer = n1.request("n2", "transfer").catch((error: unknown) => error);
  start("n2");
  await pass(1);
  expect(await answer).toMatchObject({ code: "INDOUBT", outcome: "unknown" });
  expect(executed()).toBe(1);
});

test("a request or an answer of any size ends with a result or an error, and never reaches the transport too large", async () => {
  const large = "x".repeat(16_380);
  const onRequest = (_from: string, request: unknown) =>
    request === "fail" ? Promise.reject(new QuipuError("INVALID_ARGUMENT", large)) : Promise.resolve(large);
  const channels = ["n1", "n2"].map((name) => new ControlChannel(name, { clock: idleClock, random, onRequest }));
  const one = channels[0] as ControlChannel;
  for (const [at, channel] of channels.entries()) {
    const sendControl = (_to: string, payload: Uint8Array): void => {
      channels[1 - at]?.receive(`n${at + 1}`, messageOf(payload));
    };
    channel.attach({ peers: () => [], sendControl });
  }
  await expect(one.request("n2", large)).rejects.toMatchObject({ code: "VALUE_TOO_LARGE", outcome: "definite" });
  await expect(one.request("n2", "fail")).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
  await expect(one.request("n2", "answer")).rejects.toMatchObject({ code: "INDOUBT" });
  one.sendBootstrap("n2", large);
});

test("a report is encoded once", () => {
  let encodings = 0;
  const counted = { ...report, toJSON: () => ++encodings };
  new ControlChannel("n1", { clock: new ManualClock(), random }).sendReport([{ name: "n2" }, { name: "n3" }], counted);
  expect(encodings).toBe(1);
});

test("an invalid report is dropped and named, even if it was relayed", () => {
  const events: string[] = [];
  const channel = new ControlChannel("n1", {
    clock: idleClock,
    random,
    onReport: (from) => events.push(`report of ${from}`),
    onInvalid: (from, problem) => events.push(`${from} ${problem.split(":")[0]}`),
  });
  const message = { kind: "report", report: { ...report, term: "one" } };
  channel.receive("n2", message);
  channel.receive("n2", { kind: "onward", from: "n3", to: "n1", message });
  expect(events).toEqual(["n2 report.term", "n3 report.term"]);
});
