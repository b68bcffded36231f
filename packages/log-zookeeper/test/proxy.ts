/** A TCP proxy in front of one server. The test controls what happens to its connections and bytes. */
import { connect, createServer, type Server, type Socket } from "node:net";

/** The proxy's behaviour: it passes bytes, refuses connections, holds back requests, or drops answers. */
export type ProxyMode = "pass" | "refuse" | "hold-requests" | "drop-answers";

export class Proxy {
  mode: ProxyMode = "pass";
  /** Session numbers of the ConnectRequests that came by, 0 for a new session. */
  readonly sessions: bigint[] = [];
  /** The codes of the operations that came by. */
  readonly operations: number[] = [];
  /** The error codes that replace the next answers, after the server has executed their requests. */
  readonly errors: number[] = [];
  readonly #server: Server;
  readonly #sockets = new Set<Socket>();
  #waiting: { readonly operation: number; readonly resolve: () => void }[] = [];

  private constructor(target: string) {
    const port = Number(target.split(":")[1]);
    this.#server = createServer((client) => {
      client.on("error", () => client.destroy());
      if (this.mode === "refuse") return void client.destroy();
      const server = connect(port, "127.0.0.1");
      server.on("error", () => client.destroy());
      for (const socket of [client, server]) {
        this.#sockets.add(socket);
        socket.once("close", () => {
          this.#sockets.delete(socket);
          client.destroy();
          server.destroy();
        });
      }
      let isFirst = true;
      client.on("data", (chunk) => {
        // Length, version, last transaction and timeout come before the session.
        if (isFirst && chunk.length >= 28) this.sessions.push(chunk.readBigInt64BE(20));
        if (!isFirst) this.#takeOperations(chunk);
        if (this.mode !== "hold-requests") server.write(chunk);
        isFirst = false;
      });
      server.on("data", (chunk) => {
        // Length, request id and last transaction come before the code. Pings and events have negative ids.
        const error = chunk.length >= 20 && chunk.readInt32BE(4) > 0 ? this.errors.shift() : undefined;
        if (error !== undefined) chunk.writeInt32BE(error, 16);
        if (this.mode !== "drop-answers") client.write(chunk);
      });
    });
  }

  static async open(target: string): Promise<Proxy> {
    const proxy = new Proxy(target);
    await new Promise<void>((resolve) => proxy.#server.listen(0, "127.0.0.1", resolve));
    return proxy;
  }

  get endpoint(): string {
    const address = this.#server.address();
    return `127.0.0.1:${typeof address === "object" && address !== null ? address.port : 0}`;
  }

  get connections(): number {
    return this.#sockets.size / 2;
  }

  /** Answers are dropped from the next operation of this code on; resolves when it has gone to the server. */
  loseAnswerTo(operation: number): Promise<void> {
    return new Promise((resolve) => this.#waiting.push({ operation, resolve }));
  }

  /** Ends every connection. */
  cut(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  /** Lets everything pass again. Connections that have lost bytes start over. */
  heal(): void {
    this.mode = "pass";
    this.cut();
  }

  async close(): Promise<void> {
    const closed = new Promise((resolve) => this.#server.close(resolve));
    this.cut();
    await closed;
  }

  /** Requests are small here, so a chunk contains only whole ones. */
  #takeOperations(chunk: Buffer): void {
    for (let at = 0; at + 12 <= chunk.length; at += 4 + chunk.readInt32BE(at)) {
      const operation = chunk.readInt32BE(at + 8);
      this.operations.push(operation);
      if (this.mode === "hold-requests") continue;
      for (const waiting of this.#waiting.filter((each) => each.operation === operation)) {
        this.mode = "drop-answers";
        waiting.resolve();
      }
      this.#waiting = this.#waiting.filter((waiting) => waiting.operation !== operation);
    }
  }
}
