/**
 * The gateway's Redis side. Each client connection is forwarded to one node for its whole life, because the node stores
 * its state (MULTI, WATCH, database, read mode). Bytes pass unchanged, with back pressure in both directions.
 */
import { connect, isIP, type Server, type Socket } from "node:net";
import { connect as connectTls } from "node:tls";
import { type ClusterPin, parseLineage, withTimeout } from "@quipu/core";
import { UnauthenticatedConnections } from "@quipu/platform/connections/unauthenticated";
import { createClientListener } from "@quipu/platform/tls/tls-listener";
import { RespRequestParser } from "@quipu/protocol";
import { keywordAt, nameAt, textAt } from "@quipu/state/redis";
import type { GatewayNode, ProxyOptions } from "./gateway-nodes.ts";
import { closeWaitMs, connectionsMax, connectTimeoutMs, unreadyMsMax } from "./limits.ts";
import { TokenShares, tooManyWithToken } from "./token-shares.ts";

interface Joined {
  readonly client: Socket;
  readonly upstream: Socket;
  readonly node: GatewayNode;
  isEnding: boolean;
}

/**
 * Matches a reply that shows that the client has logged in. Before the login, a node replies only with errors, to
 * RESET, to Q.LINEAGE, and to QUIT, after which it closes the connection.
 */
const replyToUser = /^(?!\+RESET|\+id=)[+:$*%_]/m;

/** The longest reply to Q.LINEAGE, which names at most 65 clusters. */
const lineageBytesMax = 8 * 1024;

export class RespProxy {
  readonly #options: ProxyOptions;
  readonly server: Server;
  readonly #clients = new Set<Socket>();
  /** The clients that have not logged in. They need no timeout here, because the node closes such connections. */
  readonly #unauthenticated = new UnauthenticatedConnections();
  readonly #joined = new Set<Joined>();
  readonly #shares: TokenShares;
  #onEmpty: (() => void) | undefined;
  #isClosed = false;

  constructor(options: ProxyOptions) {
    this.#options = options;
    options.nodes.pin.onMove(() => {
      for (const { upstream } of this.#joined) upstream.destroy();
    });
    this.#shares = new TokenShares(options.connectionsMax ?? connectionsMax);
    this.server = createClientListener(
      // Read nothing before a node is connected. A client may close its sending side and still wait for replies.
      { pauseOnConnect: options.tls === undefined, allowHalfOpen: true, noDelay: true, keepAlive: true },
      options.tls,
      "-ERR this port requires TLS: use rediss:// (redis-cli --tls), or quipus:// with the SDK\r\n",
      (client) => this.#admit(client),
      (client) => void this.#findNode(client),
    );
    this.server.on("error", (error) => options.log.error({ error: error.message }, "the RESP listener failed"));
  }

  /**
   * Ends connections to nodes that have not been ready for long, if another node is ready for the client's next
   * connection.
   */
  leaveUnready(): void {
    const nowMs = this.#options.clock.monotonicMs();
    if (!this.#options.nodes.all.some(({ isReady }) => isReady)) return;
    for (const joined of this.#joined) {
      const { isReady, unreadySinceMs } = joined.node;
      if (!isReady && nowMs - unreadySinceMs > unreadyMsMax) this.#end(joined);
    }
  }

  /** Accepts no more connections or bytes, and waits for the replies to what was received. */
  async close(): Promise<void> {
    this.#isClosed = true;
    const closed = new Promise<void>((resolve) => this.server.close(() => resolve()));
    for (const joined of this.#joined) this.#end(joined);
    if (this.#clients.size > 0) {
      await withTimeout(this.#options.clock, closeWaitMs, new Promise<void>((resolve) => (this.#onEmpty = resolve)));
    }
    for (const client of this.#clients) client.destroy();
    await closed;
  }

  #admit(client: Socket): boolean {
    client.on("error", () => client.destroy());
    const isFull = this.#clients.size >= (this.#options.connectionsMax ?? connectionsMax);
    if (isFull && !this.#unauthenticated.evictOldest()) {
      refuse(client, "ERR max number of clients reached");
      return false;
    }
    this.#clients.add(client);
    this.#unauthenticated.add(client, () => {
      this.#clients.delete(client);
      if (this.#clients.size === 0) this.#onEmpty?.();
    });
    return true;
  }

  async #findNode(client: Socket): Promise<void> {
    const { nodes, clock } = this.#options;
    const tried = new Set<GatewayNode>();
    while (!client.destroyed && !this.#isClosed) {
      const node = nodes.take(tried);
      if (node === undefined) return refuse(client, "OVERLOADED no node behind the gateway is ready; retry");
      tried.add(node);
      const startedMs = clock.monotonicMs();
      const upstream = await connectTo(node, nodes.pin);
      if (upstream !== undefined) {
        nodes.joined(node, clock.monotonicMs() - startedMs);
        return this.#join(client, upstream, node);
      }
      nodes.finished(node, "failed", clock.monotonicMs() - startedMs);
      nodes.unreachable(node);
    }
    client.destroy();
  }

  #join(client: Socket, upstream: Socket, node: GatewayNode): void {
    const { nodes } = this.#options;
    const joined: Joined = { client, upstream, node, isEnding: false };
    this.#joined.add(joined);
    let hasFailed = false;
    upstream.on("error", () => {
      hasFailed = true;
    });
    // A node reads nothing after its last reply. A client that never closes its side would keep both sockets for ever.
    upstream.on("end", () => upstream.destroy());
    upstream.on("close", () => {
      this.#joined.delete(joined);
      nodes.finished(node, hasFailed ? "failed" : "succeeded");
      this.#release(client);
    });
    client.on("close", () => upstream.destroy());
    if (client.destroyed) {
      upstream.destroy();
      return;
    }
    this.#watchLogin(client, upstream);
    upstream.pipe(client);
    client.pipe(upstream);
    if (this.#isClosed) this.#end(joined);
  }

  /**
   * Reads both directions until the client has logged in. Call it before they are piped, so that the node gets nothing
   * of a refused login.
   */
  #watchLogin(client: Socket, upstream: Socket): void {
    const parser = new RespRequestParser();
    parser.authenticated = false;
    const noticeTokens = (requests: Buffer): void => {
      // A copy, because the parser may change the bytes.
      parser.feed(Buffer.from(requests));
      while (!upstream.destroyed && parser.next() === "command") {
        if (tokensIn(parser).every((token) => this.#shares.claim(client, token))) continue;
        upstream.destroy();
        client.write(`-ERR max number of clients reached: ${tooManyWithToken}\r\n`);
      }
    };
    const noticeLogin = (replies: Buffer): void => {
      if (!replyToUser.test(replies.toString("latin1"))) return;
      upstream.off("data", noticeLogin);
      client.off("data", noticeTokens);
      this.#unauthenticated.loggedIn(client);
      this.#shares.setLoggedIn(client, true);
    };
    client.on("data", noticeTokens);
    upstream.on("data", noticeLogin).once("close", () => client.off("data", noticeTokens));
  }

  /**
   * Closes the sending side towards the node. The node answers what it has received, and then closes the connection.
   */
  #end(joined: Joined): void {
    if (joined.isEnding) return;
    joined.isEnding = true;
    const { client, upstream } = joined;
    client.unpipe(upstream);
    client.pause();
    upstream.end();
    upstream.once(
      "close",
      this.#options.clock.setTimer(closeWaitMs, () => upstream.destroy()),
    );
  }

  /**
   * Closes the client's connection after the last replies. Further input is read and dropped: closing a socket with
   * unread bytes resets the connection, and the client would lose those replies. A new connection may take its place
   * meanwhile.
   */
  #release(client: Socket): void {
    this.#unauthenticated.loggedOut(client);
    this.#shares.setLoggedIn(client, false);
    client.end();
    client.resume();
    client.once(
      "close",
      this.#options.clock.setTimer(closeWaitMs, () => client.destroy()),
    );
  }
}

/**
 * Returns the words of the parser's command that a node may treat as a token: in `AUTH [user] token` and `HELLO 3 AUTH
 * user token`.
 */
function tokensIn(parser: RespRequestParser): readonly string[] {
  const name = nameAt([parser.argument(0)], 0);
  if (name !== "auth" && name !== "hello") return [];
  const words = Array.from({ length: parser.argumentCount }, (_, index) => parser.argument(index));
  if (name === "auth") return [textAt(words, words.length - 1)];
  return words.slice(0, -2).flatMap((_, index) => (keywordAt(words, index) === "AUTH" ? textAt(words, index + 2) : []));
}

function refuse(client: Socket, text: string): void {
  client.write(`-${text}\r\n`);
  client.destroySoon();
}

/** Resolves to undefined if the node accepts no connection, or belongs to another cluster. */
function connectTo({ addresses: { resp, isTls } }: GatewayNode, pin: ClusterPin): Promise<Socket | undefined> {
  return new Promise((resolve) => {
    const options = { ...resp, allowHalfOpen: true, noDelay: true, keepAlive: true, timeout: connectTimeoutMs };
    const servername = isIP(resp.host) === 0 ? { servername: resp.host } : {};
    const socket = isTls ? connectTls({ ...options, ...servername }) : connect(options);
    const give = (): void => {
      socket.destroy();
      resolve(undefined);
    };
    const failures = ["error", "timeout", "end"];
    const accept = (): void => {
      for (const event of failures) socket.off(event, give);
      socket.setTimeout(0);
      resolve(socket);
    };
    let reply = "";
    const read = (bytes: Buffer): void => {
      reply += bytes.toString("latin1");
      if (!reply.endsWith("\n") && reply.length < lineageBytesMax) return;
      socket.off("data", read).pause();
      if (pin.check(resp.host, parseLineage(reply.slice(1))) === undefined) accept();
      else give();
    };
    for (const event of failures) socket.once(event, give);
    socket.once(isTls ? "secureConnect" : "connect", () => {
      if (pin.id === undefined) accept();
      else socket.on("data", read).write("Q.LINEAGE\r\n");
    });
  });
}
