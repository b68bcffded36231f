/** How two nodes share their two connections, counted on real sockets. The tests give the beats. */
import net from "node:net";
import { setImmediate } from "node:timers/promises";
import { LinkFrameParser, linkKind } from "@quipu/protocol";
import { addressOf, startNode, type TestNode } from "@quipu/testkit/fixtures/peer-nodes";
import { until } from "@quipu/testkit/fixtures/until";
import { expect, onTestFinished, test } from "vitest";
import { defaultPeerSettings } from "../src/peers/limits.ts";
import { NodeClock } from "../src/ports/node-clock.ts";

const { beatMs, silenceMs, idleBeats } = defaultPeerSettings;
const { datagram, ping, pong } = linkKind;

/** Its time passes only with its beats. */
class BeatClock extends NodeClock {
  nowMs = 0;
  readonly #periodic = new Set<() => void>();

  override monotonicMs() {
    return this.nowMs;
  }

  override setTimer(delayMs: number, callback: () => void, kind?: "periodic") {
    if (kind === undefined) return super.setTimer(delayMs, callback);
    this.#periodic.add(callback);
    return () => void this.#periodic.delete(callback);
  }

  async beat() {
    this.nowMs += beatMs;
    const due = [...this.#periodic];
    this.#periodic.clear();
    for (const callback of due) callback();
    await setImmediate();
    await setImmediate();
  }
}

/** Stands in front of a node, and records the kinds of the frames in each chunk that passes after the handshake. */
async function tap(node: TestNode) {
  const seen = { out: [] as number[][], back: [] as number[][], isHole: false, lostChunks: 0, port: 0 };
  const pass = (from: net.Socket, to: net.Socket, chunks: number[][], last: number) => {
    const parser = new LinkFrameParser();
    onTestFinished(() => void from.destroy());
    from.on("error", () => undefined);
    from.on("data", (chunk: Buffer) => {
      if (seen.isHole) return void seen.lostChunks++;
      const kinds: number[] = [];
      for (parser.push(chunk); parser.next(); parser.isOpen ||= parser.kind === last)
        if (parser.isOpen) kinds.push(parser.kind);
      if (kinds.length > 0) chunks.push(kinds);
      to.write(chunk);
    });
  };
  const server = net.createServer({ noDelay: true }, (near) => {
    const far = net.connect({ ...addressOf(node), noDelay: true });
    pass(near, far, seen.out, linkKind.proof);
    pass(far, near, seen.back, linkKind.welcome);
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  onTestFinished(() => void server.close());
  seen.port = (server.address() as net.AddressInfo).port;
  return seen;
}

/** `first` is the connection that n1 opens, and `second` that of n2. */
async function pair(versionsMax = [3, 3]) {
  const clock = new BeatClock();
  const start = (member: number) =>
    startNode(`n${member}`, { member, clock, protocol: { min: 2, max: versionsMax[member - 1] as number } });
  const n1 = await start(1);
  const n2 = await start(2);
  const first = await tap(n2);
  const second = await tap(n1);
  n1.transport.setPeers(new Map([["n2", { host: "127.0.0.1", port: first.port }]]));
  n2.transport.setPeers(new Map([["n1", { host: "127.0.0.1", port: second.port }]]));
  await until(() => n1.transport.network.peers().includes(2) && n2.transport.network.peers().includes(1));
  const send = async (from: TestNode, bytes = 1) => {
    const to = from === n1 ? n2 : n1;
    const count = to.frames.length;
    from.transport.network.send(from === n1 ? 2 : 1, new Uint8Array(bytes));
    await until(() => to.frames.length > count);
  };
  const exchange = async () => {
    await send(n1);
    await send(n2);
  };
  const hasArrived = () =>
    n1.status("n2")?.bytesSent === n2.status("n1")?.bytesReceived &&
    n2.status("n1")?.bytesSent === n1.status("n2")?.bytesReceived;
  const settle = async () => {
    await until(hasArrived);
    await setImmediate();
    await until(hasArrived);
  };
  const beat = async () => {
    await clock.beat();
    await settle();
  };
  const forget = () => {
    for (const chunks of [first.out, first.back, second.out, second.back]) chunks.length = 0;
  };
  // Each new connection is pinged once.
  await beat();
  forget();
  return { clock, n1, n2, first, second, send, exchange, beat, settle, forget };
}

test("both nodes send on one connection, and each knows the sender", async () => {
  const { n1, n2, first, second, exchange } = await pair();
  await exchange();
  expect([first.out, first.back, second.out, second.back]).toEqual([[[datagram]], [[datagram]], [], []]);
  expect([n1.frames[0]?.from, n2.frames[0]?.from]).toEqual([2, 1]);
});

test.each([
  [2, 3],
  [3, 2],
])(
  "with versions %i and %i, each node sends on its own connection, and answers a ping at once",
  async (...versions) => {
    const { first, second, exchange, beat } = await pair(versions);
    await exchange();
    await beat();
    for (const { out, back } of [first, second]) expect([out, back]).toEqual([[[datagram], [ping]], [[pong]]]);
  },
);

test("while frames flow, each beat measures the round trip without a packet of its own, and without the wait", async () => {
  const { clock, n1, n2, first, second, send, exchange, beat } = await pair();
  await exchange();
  for (let beats = 0; beats < 10; beats++) {
    await beat();
    await send(n1);
    clock.nowMs += 100;
    await send(n2);
    await send(n1);
    expect([n1.status("n2")?.roundTripMs, n2.status("n1")?.roundTripMs]).toEqual([0, 0]);
  }
  expect([first.out.length, first.back.length, second.out.length, second.back.length]).toEqual([21, 11, 0, 0]);
  for (const chunks of [first.out, first.back])
    for (const kind of [ping, pong]) expect(chunks.filter((kinds) => kinds.includes(kind))).toHaveLength(10);
});

test("frames that arrive without the pong show a slow round trip at the next beat", async () => {
  const { clock, n1, n2, first, send, exchange, beat } = await pair();
  await exchange();
  await beat();
  first.isHole = true;
  n1.transport.network.send(2, Uint8Array.of(1));
  await until(() => first.lostChunks > 0);
  first.isHole = false;
  clock.nowMs += 450;
  await send(n2);
  clock.nowMs += 50;
  expect(n1.status("n2")?.roundTripMs).toBe(450);
});

test("a pong that finds no frame leaves with the next beat", async () => {
  const { n1, first, send, exchange, beat, forget } = await pair();
  await exchange();
  await beat();
  await send(n1);
  forget();
  await beat();
  expect(first.back.flat()).toContain(pong);
});

test("a node that sends much measures on the other connection, where its own queue is not in the way", async () => {
  const { n1, first, second, send, beat } = await pair();
  await send(n1, 1_000_000);
  await beat();
  await send(n1);
  expect([first.out.flat(), second.back, second.out]).toEqual([[datagram, datagram], [[ping]], [[pong]]]);
});

test("idle connections are pinged a few times a minute", async () => {
  const { n1, first, second, beat } = await pair();
  for (let beats = 0; beats < idleBeats; beats++) await beat();
  for (const { out, back } of [first, second])
    expect([...out, ...back].flat().sort((left, right) => left - right)).toEqual([ping, ping, pong, pong]);
  expect(n1.status("n2")).toMatchObject({ reachable: true, isIdle: true });
});

test.each([
  { holes: "both connections", reachable: [false, false] },
  { holes: "the shared connection", reachable: [false, true] },
])("silence on $holes is found after 3 s", async ({ holes, reachable }) => {
  const { clock, n1, n2, first, second, exchange } = await pair();
  await exchange();
  first.isHole = true;
  second.isHole = holes === "both connections";
  for (let silentMs = 0; silentMs <= silenceMs; silentMs += beatMs) {
    expect([n1.reachable.get("n2"), n2.reachable.get("n1")]).toEqual([true, true]);
    n1.transport.network.send(2, Uint8Array.of(1));
    n2.transport.network.send(1, Uint8Array.of(1));
    await setImmediate();
    await clock.beat();
    const countOf = (kind: number) => [...second.out, ...second.back].flat().filter((each) => each === kind).length;
    await until(() => countOf(ping) === countOf(pong));
  }
  expect([n1.reachable.get("n2"), n2.reachable.get("n1")]).toEqual(reachable);
  if (second.isHole) return;
  n2.transport.network.send(1, Uint8Array.of(2));
  await until(() => n1.frames.at(-1)?.bytes[0] === 2);
});

test("a second process with the same name is refused although the first one's own connection is idle", async () => {
  const { n1, exchange, beat } = await pair();
  for (let beats = 0; beats < 6; beats++) {
    await beat();
    await exchange();
  }
  const twin = await startNode("n2", { peers: new Map([["n1", addressOf(n1)]]) });
  await until(() => twin.status("n1")?.problem?.includes("another process is running as n2") === true);
});

test("a node that is refused later loses the connection that was opened to it too", async () => {
  const refusals: string[] = [];
  const n2 = await startNode("n2");
  const peers = new Map([["n2", addressOf(n2)]]);
  const n1 = await startNode("n1", { peers, admit: () => refusals[0] });
  await until(() => n1.reachable.get("n2") === true);
  refusals.push("n2 was removed");
  n1.transport.setPeers(peers);
  expect(n1.status("n2")).toMatchObject({ reachable: false, problem: "n2 was removed" });
});
