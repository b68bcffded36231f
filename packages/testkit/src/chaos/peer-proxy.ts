/**
 * A proxy in front of a node's peer port; all other nodes connect through it. It reads the sender's name from the
 * hello, which is not encrypted. So each node has one address for all others, and the test can still set a fault for
 * every ordered pair of nodes.
 */
import { connect, createServer, type Server, type Socket } from "node:net";
import type { Random } from "@quipu/core";
import { decodeHello, LinkFrameParser, linkKind } from "@quipu/protocol";

/**
 * The state of one direction of a link. `cut`: connections are closed, new ones too. `hole`: connections stay open but
 * transfer nothing, as if packets were dropped.
 */
export type LinkState = "open" | "cut" | "hole";

export interface LinkFault {
  /** State of the direction from the node that connected. */
  readonly out: LinkState;
  /** State of the opposite direction. */
  readonly back: LinkState;
  /** Delay in each direction. */
  readonly delayMs: number;
  /** Flips bits in both directions, on average one in `everyBytes` bytes. */
  readonly damage: { readonly everyBytes: number; readonly random: Random } | undefined;
}

export const openLink: LinkFault = { out: "open", back: "open", delayMs: 0, damage: undefined };

/** Names the node that has opened a connection, or returns undefined if it cannot tell yet. */
type DiallerOf = (socket: Socket) => string | undefined;

export class PeerProxy {
  readonly #server: Server;
  readonly #targetPort: number;
  readonly #diallerOf: DiallerOf | undefined;
  readonly #faults = new Map<string, LinkFault>();
  readonly #connections = new Set<ProxiedConnection>();

  private constructor(server: Server, targetPort: number, diallerOf: DiallerOf | undefined) {
    this.#server = server;
    this.#diallerOf = diallerOf;
    this.#targetPort = targetPort;
    server.on("connection", (socket: Socket) => this.#accept(socket));
  }

  /** `diallerOf` takes the place of the hello, for nodes that speak another protocol. */
  static async start(port: number, targetPort: number, diallerOf?: DiallerOf): Promise<PeerProxy> {
    const server = createServer({ noDelay: true });
    const proxy = new PeerProxy(server, targetPort, diallerOf);
    await new Promise<void>((resolve, reject) => {
      server.once("error", reject);
      server.listen(port, "127.0.0.1", resolve);
    });
    return proxy;
  }

  /** Sets the fault for all connections that `dialler` opened or will open. */
  set(dialler: string, fault: LinkFault): void {
    this.#faults.set(dialler, fault);
    for (const connection of this.#connections) if (connection.dialler() === dialler) connection.obey(fault);
  }

  heal(): void {
    for (const dialler of this.#faults.keys()) this.set(dialler, openLink);
  }

  async close(): Promise<void> {
    for (const connection of this.#connections) connection.end();
    await new Promise((resolve) => this.#server.close(resolve));
  }

  #accept(socket: Socket): void {
    const connection: ProxiedConnection = new ProxiedConnection(socket, this.#targetPort, {
      diallerOf: this.#diallerOf,
      faultOf: (dialler) => this.#faults.get(dialler) ?? openLink,
      ended: () => this.#connections.delete(connection),
    });
    this.#connections.add(connection);
  }
}

interface ProxyOwner {
  readonly diallerOf: DiallerOf | undefined;
  faultOf(dialler: string): LinkFault;
  ended(): void;
}

class ProxiedConnection {
  #dialler: string | undefined;
  readonly #owner: ProxyOwner;
  readonly #near: Socket;
  readonly #far: Socket;
  readonly #out: Pipe;
  readonly #back: Pipe;

  constructor(near: Socket, targetPort: number, owner: ProxyOwner) {
    this.#owner = owner;
    this.#near = near;
    this.#far = connect({ port: targetPort, host: "127.0.0.1", noDelay: true });
    for (const socket of [this.#near, this.#far]) {
      socket.on("error", () => this.end());
      socket.on("close", () => this.end());
    }
    this.#out = new Pipe(this.#near, this.#far);
    this.#back = new Pipe(this.#far, this.#near);
    const parser = new LinkFrameParser();
    const sniff = (chunk: Buffer): void => {
      // Copy the chunk: the parser keeps it, and the target gets it too.
      parser.push(Uint8Array.from(chunk));
      if (!parser.next() && parser.fault === undefined) return;
      near.off("data", sniff);
      if (owner.diallerOf === undefined && parser.kind === linkKind.hello)
        this.#dialler = decodeHello(parser.payload)?.name;
      const dialler = this.dialler();
      if (dialler !== undefined) this.obey(owner.faultOf(dialler));
    };
    // Runs before the pipe's listener, so that the fault already applies to the hello.
    near.prependListener("data", sniff);
  }

  dialler(): string | undefined {
    return (this.#dialler ??= this.#owner.diallerOf?.(this.#near));
  }

  obey({ out, back, delayMs, damage }: LinkFault): void {
    if (out === "cut" || back === "cut") return this.end();
    this.#out.set(out === "hole", delayMs, damage);
    this.#back.set(back === "hole", delayMs, damage);
  }

  end(): void {
    this.#near.destroy();
    this.#far.destroy();
    this.#owner.ended();
  }
}

/**
 * One direction of a connection. Keeps the order of the bytes at any delay. Bytes held back by a hole arrive when it
 * ends, like TCP retransmissions.
 */
class Pipe {
  readonly #from: Socket;
  readonly #to: Socket;
  readonly #waiting: { readonly chunk: Buffer; readonly dueMs: number }[] = [];
  #isHole = false;
  #delayMs = 0;
  #damage: LinkFault["damage"];
  /** Number of bytes until the next flipped bit. */
  #soundBytes = 0;
  #timer: NodeJS.Timeout | undefined;

  constructor(from: Socket, to: Socket) {
    this.#from = from;
    this.#to = to;
    from.on("data", (chunk: Buffer) => {
      this.#waiting.push({ chunk: this.#damaged(chunk), dueMs: performance.now() + this.#delayMs });
      this.#flush();
    });
    to.on("drain", () => {
      if (!this.#isHole) from.resume();
    });
    from.on("close", () => clearTimeout(this.#timer));
  }

  set(isHole: boolean, delayMs: number, damage: LinkFault["damage"]): void {
    this.#isHole = isHole;
    this.#delayMs = delayMs;
    this.#damage = damage;
    // Unread bytes fill the kernel's buffers, so the sender gets back pressure, as on a real network.
    if (isHole) this.#from.pause();
    else this.#from.resume();
    this.#flush();
  }

  #damaged(chunk: Buffer): Buffer {
    if (this.#damage === undefined) return chunk;
    const { everyBytes, random } = this.#damage;
    const copy = Buffer.from(chunk);
    for (; this.#soundBytes < copy.length; this.#soundBytes += 1 + random.below(2 * everyBytes)) {
      copy.writeUInt8(copy.readUInt8(this.#soundBytes) ^ (1 << random.below(8)), this.#soundBytes);
    }
    this.#soundBytes -= copy.length;
    return copy;
  }

  #flush(): void {
    clearTimeout(this.#timer);
    for (;;) {
      const next = this.#waiting[0];
      if (next === undefined || this.#isHole) return;
      const leftMs = next.dueMs - performance.now();
      if (leftMs > 0) {
        this.#timer = setTimeout(() => this.#flush(), Math.ceil(leftMs));
        return;
      }
      this.#waiting.shift();
      if (!this.#to.write(next.chunk)) this.#from.pause();
    }
  }
}
