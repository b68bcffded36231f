/** Flipped bits between two nodes: the connection ends, the next one continues, and no frame waits forever. */
import net from "node:net";
import { SeededRandom } from "@quipu/core";
import { startNode, type TestNode } from "@quipu/testkit/fixtures/peer-nodes";
import { until } from "@quipu/testkit/fixtures/until";
import { afterEach, expect, test } from "vitest";

/** Forwards bytes between two nodes, and flips one bit on request. */
class DamagingRelay {
  readonly #server: net.Server;
  readonly #sockets = new Set<net.Socket>();
  /** Number of bytes in this direction until a bit is flipped; undefined: none. */
  #flip: { readonly isBack: boolean; left: number; readonly bit: number } | undefined;

  private constructor(targetPort: number) {
    this.#server = net.createServer((near) => {
      const far = net.connect(targetPort, "127.0.0.1");
      this.#pass(near, far, false);
      this.#pass(far, near, true);
    });
  }

  static async to(node: TestNode): Promise<DamagingRelay> {
    const relay = new DamagingRelay(node.transport.port);
    await new Promise<void>((resolve) => relay.#server.listen(0, "127.0.0.1", resolve));
    relays.push(relay);
    return relay;
  }

  get port(): number {
    return (this.#server.address() as net.AddressInfo).port;
  }

  get hasFlipped(): boolean {
    return this.#flip === undefined;
  }

  flip(isBack: boolean, inBytes: number, bit: number): void {
    this.#flip = { isBack, left: inBytes, bit };
  }

  /** Prepares for the next connection. */
  cut(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  close(): void {
    this.cut();
    this.#server.close();
  }

  #pass(from: net.Socket, to: net.Socket, isBack: boolean): void {
    this.#sockets.add(from);
    from.on("data", (chunk: Buffer) => to.write(this.#damaged(chunk, isBack)));
    from.on("error", () => undefined);
    from.on("close", () => {
      this.#sockets.delete(from);
      to.destroy();
    });
  }

  #damaged(chunk: Buffer, isBack: boolean): Buffer {
    const flip = this.#flip;
    if (flip === undefined || flip.isBack !== isBack) return chunk;
    if (flip.left >= chunk.length) {
      flip.left -= chunk.length;
      return chunk;
    }
    this.#flip = undefined;
    const copy = Buffer.from(chunk);
    copy.writeUInt8(copy.readUInt8(flip.left) ^ (1 << flip.bit), flip.left);
    return copy;
  }
}

const relays: DamagingRelay[] = [];
afterEach(() => {
  for (const relay of relays.splice(0)) relay.close();
});

const settings = { backoffMsMin: 1, backoffMsMax: 5, beatMs: 20, handshakeMs: 60 };
const frame = Uint8Array.from({ length: 40 }, (_, at) => at);

async function pairThroughRelay(): Promise<{ n1: TestNode; n2: TestNode; relay: DamagingRelay }> {
  // As in the real hub, a damaged datagram ends the connection.
  const n2 = await startNode("n2", { settings });
  n2.transport.network.listen(2, (from, bytes) => {
    if (Buffer.compare(bytes, frame) !== 0) return false;
    n2.frames.push({ from, bytes });
    return true;
  });
  const relay = await DamagingRelay.to(n2);
  const n1 = await startNode("n1", { member: 1, settings });
  n1.transport.setPeers(new Map([["n2", { host: "127.0.0.1", port: relay.port }]]));
  await until(() => n1.transport.network.peers().includes(2));
  return { n1, n2, relay };
}

/** Sends frames until one that was sent after the damage arrives. */
async function arrivesAgain(n1: TestNode, n2: TestNode): Promise<void> {
  const before = n2.frames.length;
  await until(() => {
    n1.transport.network.send(2, frame);
    return n2.frames.length > before + 1;
  });
}

test("after any flipped bit on an open link, frames arrive again", async () => {
  const { n1, n2, relay } = await pairThroughRelay();
  const random = new SeededRandom(11);
  for (let round = 0; round < 80; round++) {
    // The opposite direction has only heartbeats, which are few and small.
    const isBack = random.chance(1, 4);
    relay.flip(isBack, random.below(isBack ? 20 : 2 * frame.length), random.below(8));
    await until(() => {
      n1.transport.network.send(2, frame);
      return relay.hasFlipped;
    });
    await arrivesAgain(n1, n2);
  }
});

test("a length that is megabytes too large ends the link at once, with a reason", async () => {
  const { n1, n2, relay } = await pairThroughRelay();
  await arrivesAgain(n1, n2);
  // All frames are equal, so every position of a frame occurs within this many bytes.
  for (let inBytes = 0; inBytes < frame.length + 7; inBytes++) {
    relay.flip(false, inBytes, 6);
    await until(() => {
      n1.transport.network.send(2, frame);
      return relay.hasFlipped;
    });
    await arrivesAgain(n1, n2);
  }
  expect(n2.lines.some(({ fields }) => /header with a wrong checksum/.test(String(fields["reason"])))).toBe(true);
});

test("after any flipped bit in a handshake, the next handshake succeeds", async () => {
  const { n1, n2, relay } = await pairThroughRelay();
  const random = new SeededRandom(12);
  for (let round = 0; round < 40; round++) {
    relay.flip(random.chance(1, 2), random.below(150), random.below(8));
    relay.cut();
    await arrivesAgain(n1, n2);
  }
});
