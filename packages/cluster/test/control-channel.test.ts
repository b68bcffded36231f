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
  const channels = new Map(names.map((name) => [name, new ControlChannel(name, { clock: idleClock, random })]));
  const hasLink = (from: string, to: string): boolean => from !== to && from + to !== "n1n2" && from + to !== "n2n1";
  for (const [name, channel] of channels) {
    const others = names.filter((other) => other !== name);
    channel.attach({
      peers: () => others.map((other) => ({ name: other, reachable: hasLink(name, other) }) as PeerStatus),
      sendControl: (to, payload) => {
        if (!hasLink(name, to)) return;
        queueMicrotask(() => channels.get(to)?.receive(name, messageOf(payload)));
      },
    });
    channel.onRequest = (from, request) => Promise.resolve(`${name} has heard ${String(request)} from ${from}`);
  }
  const [n1, n2, n3] = names.map((name) => channels.get(name) as ControlChannel) as ControlChannel[];
  const isThroughN3 = (channel: ControlChannel | undefined): boolean =>
    channel?.peers().some(({ through, reachable }) => through === "n3" && reachable) === true;
  expect(isThroughN3(n1)).toBe(false);
  const reported: string[] = [];
  if (n2 !== undefined) n2.onReport = (from) => reported.push(from);
  n3?.sendReport(["n1", "n2"], { ...report, links: ["n1", "n2"] });
  await new Promise((resolve) => setImmediate(resolve));
  expect([isThroughN3(n1), isThroughN3(n2)]).toEqual([true, true]);
  expect(await n1?.request("n2", "a question")).toBe("n2 has heard a question from n1");
  n1?.sendReport(["n2"], { ...report, links: ["n3"] });
  await new Promise((resolve) => setImmediate(resolve));
  expect(reported).toEqual(["n3", "n1"]);
});

/** Two linked nodes. `start` begins a process of one, and `isLost` decides about each message by its kind. */
function pair(isLost: (kind: string) => boolean) {
  const clock = new ManualClock();
  const channels = new Map<string, ControlChannel>();
  const start = (name: string): ControlChannel => {
    const channel = new ControlChannel(name, { clock, random });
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
  return { n1: start("n1"), n2: start("n2"), start, pass };
}

test("a request is executed once and answered although the first requests and answers are lost", async () => {
  const lost = ["open", "opened", "call", "reply", "reply"];
  const { n1, n2, pass } = pair((kind) => kind === lost[0] && lost.shift() !== undefined);
  let executed = 0;
  n2.onRequest = () => Promise.resolve(++executed);
  const answer = n1.request("n2", "transfer");
  await pass(5);
  expect([await answer, executed, lost]).toEqual([1, 1, []]);
});

test("a restarted node does not execute a request again, and the sender stops waiting", async () => {
  const { n1, n2, start, pass } = pair((kind) => kind === "reply");
  let executed = 0;
  n2.onRequest = () => Promise.resolve(++executed);
  const answer = n1.request("n2", "transfer").catch((error: unknown) => error);
  start("n2").onRequest = n2.onRequest;
  await pass(1);
  expect(await answer).toMatchObject({ code: "INDOUBT", outcome: "unknown" });
  expect(executed).toBe(1);
});

test("a request or an answer of any size ends with a result or an error, and never reaches the transport too large", async () => {
  const channels = ["n1", "n2"].map((name) => new ControlChannel(name, { clock: idleClock, random }));
  const [one, two] = channels as [ControlChannel, ControlChannel];
  for (const [at, channel] of channels.entries()) {
    const sendControl = (_to: string, payload: Uint8Array): void => {
      channels[1 - at]?.receive(`n${at + 1}`, messageOf(payload));
    };
    channel.attach({ peers: () => [], sendControl });
  }
  const large = "x".repeat(16_380);
  two.onRequest = (_from, request) =>
    request === "fail" ? Promise.reject(new QuipuError("INVALID_ARGUMENT", large)) : Promise.resolve(large);
  await expect(one.request("n2", large)).rejects.toMatchObject({ code: "VALUE_TOO_LARGE", outcome: "definite" });
  await expect(one.request("n2", "fail")).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
  await expect(one.request("n2", "answer")).rejects.toMatchObject({ code: "INDOUBT" });
  one.sendBootstrap("n2", large);
});

test("a report is encoded once", () => {
  let encodings = 0;
  const counted = { ...report, toJSON: () => ++encodings };
  new ControlChannel("n1", { clock: new ManualClock(), random }).sendReport(["n2", "n3"], counted);
  expect(encodings).toBe(1);
});

test("an invalid report is dropped and named, even if it was relayed", () => {
  const channel = new ControlChannel("n1", { clock: idleClock, random });
  const events: string[] = [];
  channel.onReport = (from) => events.push(`report of ${from}`);
  channel.onInvalid = (from, problem) => events.push(`${from} ${problem.split(":")[0]}`);
  const message = { kind: "report", report: { ...report, term: "one" } };
  channel.receive("n2", message);
  channel.receive("n2", { kind: "onward", from: "n3", to: "n1", message });
  expect(events).toEqual(["n2 report.term", "n3 report.term"]);
});
