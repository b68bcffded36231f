/** Tests requests between nodes when the receiver may die before it answers. */
import type { PeerStatus, QuipuError } from "@quipu/core";
import { expect, test } from "vitest";
import { ControlChannel } from "../src/peers/control-channel.ts";
import type { NodeReport } from "../src/peers/node-report.ts";

const idleClock = {
  monotonicMs: () => 0,
  wallMs: () => 0,
  endOfTurn: () => undefined,
  setTimer: () => () => undefined,
};

const random = { uint32: () => 7 };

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

/** One node has sent a request to another. The test controls the link and the other process. */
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
  const peer = { name: "n2", reachable: true, process: 1 };
  const channel = new ControlChannel("n1", { clock, random });
  channel.attach({ peers: () => [peer as PeerStatus], sendControl: () => undefined });
  const outcome: { error?: QuipuError } = {};
  channel.request("n2", {}).catch((error: QuipuError) => (outcome.error = error));
  const passes = async (seconds: number): Promise<string | undefined> => {
    for (let second = 0; second < seconds; second++) timer();
    await Promise.resolve();
    await Promise.resolve();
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
  expect(await passes(1)).toContain("n2 did not answer within 25000 ms");
  expect(outcome.error).toMatchObject({ code: "INDOUBT", outcome: "unknown" });
});

test("the node stops waiting if the other one is unreachable or has restarted", async () => {
  const away = asked();
  away.peer.reachable = false;
  expect(await away.passes(2)).toContain("n2 went away before it answered");
  const restarted = asked();
  restarted.peer.process = 2;
  expect(await restarted.passes(1)).toContain("n2 went away before it answered");
});

test("nodes without a direct link send requests, answers and reports through a third one", async () => {
  const names = ["n1", "n2", "n3"];
  const channels = new Map(names.map((name) => [name, new ControlChannel(name, { clock: idleClock, random })]));
  const hasLink = (from: string, to: string): boolean => from !== to && from + to !== "n1n2" && from + to !== "n2n1";
  for (const [name, channel] of channels) {
    const others = names.filter((other) => other !== name);
    channel.attach({
      peers: () => others.map((other) => ({ name: other, reachable: hasLink(name, other) }) as PeerStatus),
      sendControl: (to, message) => {
        if (!hasLink(name, to)) return;
        queueMicrotask(() => channels.get(to)?.receive(name, JSON.parse(JSON.stringify(message))));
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
  for (const name of ["n1", "n2"]) n3?.sendReport(name, { ...report, links: ["n1", "n2"] });
  await new Promise((resolve) => setImmediate(resolve));
  expect([isThroughN3(n1), isThroughN3(n2)]).toEqual([true, true]);
  expect(await n1?.request("n2", "a question")).toBe("n2 has heard a question from n1");
  n1?.sendReport("n2", { ...report, links: ["n3"] });
  await new Promise((resolve) => setImmediate(resolve));
  expect(reported).toEqual(["n3", "n1"]);
});

test("a request is executed once and answered although the first requests and answers are lost", async () => {
  const timers: (() => void)[] = [];
  const clock = {
    ...idleClock,
    setTimer: (_: number, callback: () => void) => (timers.push(callback), () => undefined),
  };
  const [n1, n2] = ["n1", "n2"].map((name) => new ControlChannel(name, { clock, random })) as [
    ControlChannel,
    ControlChannel,
  ];
  let lost = 3;
  for (const [from, name, to, other] of [
    [n1, "n1", n2, "n2"],
    [n2, "n2", n1, "n1"],
  ] as const) {
    from.attach({
      peers: () => [{ name: other, reachable: true } as PeerStatus],
      sendControl: (_, message) => void (lost-- > 0 || to.receive(name, message)),
    });
  }
  let carriedOut = 0;
  n2.onRequest = () => Promise.resolve(++carriedOut);
  const answer = n1.request("n2", "transfer");
  // The first request is lost, then the answers to the second and the third.
  for (let second = 0; second < 3; second++) {
    await new Promise((resolve) => setImmediate(resolve));
    timers.shift()?.();
  }
  expect(await answer).toBe(1);
  expect(carriedOut).toBe(1);
});
