/** The transport between nodes, on real sockets: frames arrive, and refused nodes get a reason. */
import net from "node:net";
import { encodeControl } from "@quipu/protocol";
import { addressOf, introduce, secret, someBytes, startNode, type TestNode } from "@quipu/testkit/fixtures/peer-nodes";
import { until } from "@quipu/testkit/fixtures/until";
import { describe, expect, onTestFinished, test } from "vitest";
import { refusalsRememberedMax } from "../src/peers/limits.ts";
import { RefusalLog } from "../src/peers/link-context.ts";
import { NodeClock } from "../src/ports/node-clock.ts";
import { silentLog } from "../src/process/log.ts";

async function pair(): Promise<{ readonly n1: TestNode; readonly n2: TestNode }> {
  const nodes = { n1: await startNode("n1", { member: 1 }), n2: await startNode("n2", { member: 2 }) };
  introduce(nodes);
  await until(() => nodes.n1.transport.network.peers().includes(2) && nodes.n2.transport.network.peers().includes(1));
  return nodes;
}

function reasons(node: TestNode): readonly string[] {
  return node.lines.map(({ fields }) => String(fields["reason"]));
}

describe("frames and messages", () => {
  test("small and large frames arrive in both directions, in order, with the right sender", async () => {
    const { n1, n2 } = await pair();
    const small = someBytes(5000, 100);
    const large = [new Uint8Array(3_000_000).fill(1), new Uint8Array(16 * 1024 * 1024).fill(2), Uint8Array.of(3)];
    for (const frame of [...small, ...large]) n1.transport.network.send(2, frame);
    for (const frame of small) n2.transport.network.send(1, frame);
    await until(() => n2.frames.length === small.length + large.length && n1.frames.length === small.length);
    const expected = [...small, ...large];
    expect(
      n2.frames.every(
        ({ from, bytes }, at) => from === 1 && Buffer.compare(bytes, expected[at] ?? bytes.subarray(1)) === 0,
      ),
    ).toBe(true);
    expect(
      n1.frames.every(
        ({ from, bytes }, at) => from === 2 && Buffer.compare(bytes, small[at] ?? bytes.subarray(1)) === 0,
      ),
    ).toBe(true);
  });

  test("small frames do not keep their whole chunk in memory", async () => {
    const { n1, n2 } = await pair();
    for (const frame of someBytes(2000, 100)) n1.transport.network.send(2, frame);
    await until(() => n2.frames.length === 2000);
    const kept = new Set(n2.frames.map(({ bytes }) => bytes.buffer));
    let bytes = 0;
    for (const buffer of kept) bytes += buffer.byteLength;
    expect(bytes).toBeLessThan(4 * n2.frames.reduce((sum, frame) => sum + frame.bytes.length, 0) + 4096);
  });

  test("control messages are sent by name; replies to an unlisted node use its own link", async () => {
    const n1 = await startNode("n1");
    const n2 = await startNode("n2");
    n2.transport.setPeers(new Map([["n1", addressOf(n1)]]));
    await until(() => n2.reachable.get("n1") === true);
    n2.transport.sendControl("n1", encodeControl({ ask: ["join", 1] }) as Uint8Array);
    await until(() => n1.controls.length === 1);
    expect(n1.controls).toEqual([{ from: "n2", message: { ask: ["join", 1] } }]);
    n1.transport.sendControl("n2", encodeControl("welcome") as Uint8Array);
    await until(() => n2.controls.length === 1);
    expect(n2.controls).toEqual([{ from: "n1", message: "welcome" }]);
  });

  test("setSelf and listen reconnect the links with the new identity", async () => {
    const { n1, n2 } = await pair();
    n1.transport.setSelf({ name: "n1", cluster: 77, node: 5 });
    n1.transport.network.listen(1029, () => true);
    await until(() => n2.transport.network.peers().includes(1029) && n1.transport.network.peers().includes(2));
    expect(n2.status("n1")?.node).toBe(5);
    n2.transport.network.send(1, Uint8Array.of(1));
    expect(n2.transport.network.peers()).toEqual([1029]);
  });

  test("a node that returns is connected again", async () => {
    const { n1, n2 } = await pair();
    const address = addressOf(n2);
    await n2.transport.close();
    await until(() => n1.reachable.get("n2") === false);
    const again = await startNode("n2", { member: 1026, listen: address });
    again.transport.setPeers(new Map([["n1", addressOf(n1)]]));
    await until(() => n1.transport.network.peers().includes(1026));
    expect(n1.status("n2")?.problem).toBeUndefined();
  });
});

describe("refused nodes get a reason", () => {
  async function refusal(first: TestNode, second: TestNode, what: RegExp): Promise<void> {
    const name = "n1";
    second.transport.setPeers(new Map([[name, addressOf(first)]]));
    await until(() => what.test(second.status(name)?.problem ?? ""));
    expect(second.status(name)?.problemKind).toBe("refused");
    expect(reasons(first).filter((reason) => what.test(reason))).toHaveLength(1);
    expect(second.reachable.get(name)).toBeUndefined();
  }

  test("a different secret", async () => {
    const n2 = await startNode("n2", { secrets: { values: ["another secret of many bytes"] } });
    await refusal(await startNode("n1"), n2, /wrong cluster secret/);
  });

  test("a different cluster", async () => {
    const n1 = await startNode("n1", { self: { name: "n1", cluster: 1, node: 1 } });
    const n2 = await startNode("n2", { self: { name: "n2", cluster: 2, node: 2 } });
    await refusal(n1, n2, /n2 belongs to cluster 000000000002, n1 to cluster 000000000001/);
  });

  test("the same node number", async () => {
    const n1 = await startNode("n1", { self: { name: "n1", cluster: 1, node: 1 } });
    await refusal(n1, await startNode("n2", { self: { name: "n2", cluster: 1, node: 1 } }), /node number 1/);
  });

  test("no common version; one common version is enough", async () => {
    const n1 = await startNode("n1", { protocol: { min: 1, max: 2 } });
    const n2 = await startNode("n2", { protocol: { min: 2, max: 9 } });
    n2.transport.setPeers(new Map([["n1", addressOf(n1)]]));
    await until(() => n2.reachable.get("n1") === true);
    const n3 = await startNode("n3", { protocol: { min: 3, max: 4 } });
    await refusal(n1, n3, /no common version: n[13] speaks/);
  });

  test("an unknown name; a name that admit refuses", async () => {
    const stern = await startNode("n1", { admit: (hello) => (hello.name === "n2" ? "n2 was removed" : undefined) });
    await refusal(stern, await startNode("n2"), /n2 was removed/);
  });

  test("a connection to itself", async () => {
    const n1 = await startNode("n1");
    n1.transport.setPeers(new Map([["n9", addressOf(n1)]]));
    await until(() => /itself/.test(n1.status("n9")?.problem ?? ""));
    expect(n1.status("n9")?.problemKind).toBe("absent");
  });

  test("a dead node at the address of a living one doesn't cost the link to that one", async () => {
    const { n1, n2 } = await pair();
    n1.transport.setPeers(new Map(["n2", "dead"].map((name) => [name, addressOf(n2)])));
    await until(() => /n2 answers at the address of dead/.test(n1.status("dead")?.problem ?? ""));
    expect(n1.status("dead")?.problemKind).toBe("absent");
    // Both directions still work after the time in which a replaced connection is closed.
    await new Promise((resolve) => setTimeout(resolve, 4_000));
    expect([n1, n2].flatMap(({ lines }) => lines.filter(({ text }) => text.includes("lost the link")))).toEqual([]);
    expect([n1.ups, n2.ups]).toEqual([1, 1]);
  });

  test("a second running process with the same name", async () => {
    const { n1, n2 } = await pair();
    const second = await startNode("n2");
    await refusal(n1, second, /another process is running as n2/);
    expect(n2.reachable.get("n1")).toBe(true);
  });
});

describe("bad input closes one connection", () => {
  async function firstBytes(socket: net.Socket): Promise<string> {
    let text = "";
    socket.on("data", (chunk) => (text += chunk.toString("latin1")));
    await new Promise((resolve) => socket.on("close", resolve));
    return text;
  }

  test("garbage, an invalid length, a frame before authentication", async () => {
    const { n1, n2 } = await pair();
    for (const bytes of [
      Buffer.from("GET / HTTP/1.1\r\n\r\n"),
      Buffer.of(255, 255, 255, 255, 1, 0, 0),
      Buffer.of(1, 0, 0, 0, 16, 0, 0, 9),
    ]) {
      const socket = net.connect(n1.transport.port, "127.0.0.1");
      socket.write(bytes);
      expect(await firstBytes(socket)).toMatch(/a frame of/);
    }
    n2.transport.network.send(1, Uint8Array.of(4));
    await until(() => n1.frames.length === 1);
  });

  test("slow handshakes are ended; if there are too many unauthenticated connections, the oldest is closed", async () => {
    const settings = { beatMs: 10, handshakeMs: 50, unauthenticatedMax: 2 };
    const n1 = await startNode("n1", { settings });
    const sockets = Array.from({ length: 3 }, () => net.connect(n1.transport.port, "127.0.0.1"));
    const texts = await Promise.all(sockets.map(firstBytes));
    expect(texts.filter((text) => text === "")).toHaveLength(1);
    expect(reasons(n1)).toContain("too many unauthenticated connections");
    expect(texts.filter((text) => text.includes("within 50 ms"))).toHaveLength(2);
  });

  test("a stranger that sends a new name each time cannot flood the log", () => {
    let lines = 0;
    const refusals = new RefusalLog({ ...silentLog, warn: () => void lines++ }, new NodeClock());
    for (let name = 0; name < 1_000; name++) refusals.warn("refused", { address: "a", name: `n${name}`, reason: "" });
    expect(lines).toBe(refusalsRememberedMax);
  });

  test("a damaged datagram closes the connection, and a new one is opened", async () => {
    const { n1, n2 } = await pair();
    const seen: number[] = [];
    n1.transport.network.listen(1, (_, frame) => {
      seen.push(frame[0] as number);
      return frame[0] !== 66;
    });
    const before = n1.ups;
    n2.transport.network.send(1, Uint8Array.of(66));
    await until(() => n1.ups > before);
    n2.transport.network.send(1, Uint8Array.of(67));
    await until(() => seen.includes(67));
    expect(reasons(n1)).toContain("sent a datagram with a wrong checksum");
  });
});

interface Proxy {
  readonly port: number;
  /** From now on, nothing passes, not even the end of a connection. */
  swallow: boolean;
  /** Connections that the node behind the proxy closed while the proxy swallowed everything. */
  closedBehind: number;
  readonly passed: Buffer[];
  close(): void;
}

async function proxyTo(port: number): Promise<Proxy> {
  const sockets: net.Socket[] = [];
  const server = net.createServer((near) => {
    const far = net.connect(port, "127.0.0.1");
    sockets.push(near, far);
    near.on("data", (chunk: Buffer) => {
      if (proxy.swallow) return;
      proxy.passed.push(chunk);
      far.write(chunk);
    });
    far.on("data", (chunk: Buffer) => void (proxy.swallow || near.write(chunk)));
    near.on("error", () => near.destroy());
    far.on("error", () => far.destroy());
    near.on("close", () => void (proxy.swallow || far.destroy()));
    far.on("close", () => {
      if (proxy.swallow) proxy.closedBehind++;
      else near.destroy();
    });
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const proxy: Proxy = {
    port: (server.address() as net.AddressInfo).port,
    swallow: false,
    closedBehind: 0,
    passed: [],
    close: () => {
      for (const socket of sockets) socket.destroy();
      server.close();
    },
  };
  return proxy;
}

describe("broken links", () => {
  test("both sides detect a link that swallows everything, and reconnect", async () => {
    const settings = { beatMs: 20, silenceMs: 200, handshakeMs: 200, backoffMsMin: 5, backoffMsMax: 20 };
    const n1 = await startNode("n1", { settings });
    const n2 = await startNode("n2", { settings });
    const proxy = await proxyTo(n1.transport.port);
    n2.transport.setPeers(new Map([["n1", { host: "127.0.0.1", port: proxy.port }]]));
    await until(() => n2.reachable.get("n1") === true);
    proxy.swallow = true;
    await until(() => n2.reachable.get("n1") === false && proxy.closedBehind > 0);
    expect(reasons(n2).some((reason) => reason.startsWith("received nothing for"))).toBe(true);
    proxy.swallow = false;
    await until(() => n2.reachable.get("n1") === true);
    proxy.close();
  });

  test("a recorded handshake cannot be replayed", async () => {
    const n1 = await startNode("n1");
    const n2 = await startNode("n2");
    const proxy = await proxyTo(n1.transport.port);
    n2.transport.setPeers(new Map([["n1", { host: "127.0.0.1", port: proxy.port }]]));
    await until(() => n2.reachable.get("n1") === true);
    await n2.transport.close();
    const replay = net.connect(n1.transport.port, "127.0.0.1");
    replay.write(Buffer.concat(proxy.passed));
    replay.resume();
    await new Promise((resolve) => replay.on("close", resolve));
    expect(reasons(n1)).toContain("wrong cluster secret: n2 and n1 have different ones");
    proxy.close();
  });

  test("frames for a node that does not read are dropped above the limit and counted; other nodes are not affected", async () => {
    const settings = { queuedBytesMax: 1024 * 1024 };
    const n1 = await startNode("n1", { member: 1, settings });
    const n2 = await startNode("n2", { member: 2 });
    introduce({ n1, n2 });
    await until(() => n1.transport.network.peers().includes(2));
    // Nothing is sent within one callback.
    for (let count = 0; count < 100; count++) n1.transport.network.send(2, new Uint8Array(64 * 1024));
    const { queuedBytes, framesDropped } = n1.status("n2") ?? { queuedBytes: 0, framesDropped: 0 };
    expect(queuedBytes).toBeLessThanOrEqual(1024 * 1024);
    expect(framesDropped).toBe(85);
    await until(() => n2.frames.length === 15);
  });
});

test("a paused node does not treat its own pause as silence of the others", async () => {
  const settings = { beatMs: 20, silenceMs: 200 };
  const n1 = await startNode("n1", { settings });
  const n2 = await startNode("n2", { settings });
  introduce({ n1, n2 });
  await until(() => n1.reachable.get("n2") === true && n2.reachable.get("n1") === true);
  const endMs = performance.now() + 400;
  while (performance.now() < endMs);
  // Five pings and pongs later, everything sent before the pause was read and answered.
  const before = n1.status("n2")?.bytesSent ?? 0;
  await until(() => (n1.status("n2")?.bytesSent ?? 0) >= before + 5 * 15);
  expect([n1.ups, n2.ups]).toEqual([1, 1]);
  expect([...n1.lines, ...n2.lines].filter(({ text }) => text.startsWith("lost"))).toEqual([]);
});

test("a busy link stays up if the other node answers, but is late with its own pings", async () => {
  const n1 = await startNode("n1", { member: 1, settings: { beatMs: 20, silenceMs: 200 } });
  const n2 = await startNode("n2", { member: 2, settings: { beatMs: 60_000, silenceMs: 600_000 } });
  introduce({ n1, n2 });
  await until(() => n1.transport.network.peers().includes(2));
  const sending = setInterval(() => n1.transport.network.send(2, Uint8Array.of(1)), 5);
  onTestFinished(() => clearInterval(sending));
  await until(() => n2.frames.length > 100);
  expect(n1.ups).toBe(1);
});

test("close leaves nothing open", async () => {
  const { n1, n2 } = await pair();
  const { port } = n1.transport;
  await n1.transport.close();
  await n2.transport.close();
  const error = await new Promise<Error>((resolve) => net.connect(port, "127.0.0.1").on("error", resolve));
  expect(error).toMatchObject({ code: "ECONNREFUSED" });
});

test("a secret that is too short, a port in use", async () => {
  await expect(startNode("n1", { secrets: { values: [secret.slice(0, 15)] } })).rejects.toMatchObject({
    code: "INVALID_CONFIGURATION",
  });
  const n1 = await startNode("n1");
  await expect(startNode("n2", { listen: addressOf(n1) })).rejects.toMatchObject({ code: "PORT_IN_USE" });
});

test("a node is reported as down when its port refuses, but not when it only renews its links", async () => {
  const { n1, n2 } = await pair();
  const down: number[] = [];
  n1.transport.network.listen(
    1,
    () => undefined,
    (member) => void down.push(member),
  );
  n2.transport.network.listen(3, () => undefined);
  await until(() => n1.transport.network.peers().includes(3));
  await n2.transport.close();
  await until(() => down.length > 0);
  expect(down).toEqual([3]);
});
