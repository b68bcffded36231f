/**
 * The serving side of calls between nodes (docs/design/peers.md#calls-between-nodes). It executes each call at most
 * once, although messages are repeated and late, and although it restarts or forgets clients. So a definite error is
 * final: no copy of the call can succeed afterwards.
 */
import type { Random } from "@quipu/core";
import type { RpcRequest, RpcResponse } from "@quipu/protocol";
import type { OrderedStream, RpcMode } from "./mode.ts";

export interface RpcServerOptions<Request> {
  readonly mode: RpcMode<Request>;
  readonly random: Pick<Random, "uint32">;
  /** The maximum number of known clients. Beyond it, the ticket of the one that has been silent longest expires. */
  readonly clientsMax: number;
}

/**
 * A handler's decision not to execute a call of a stream. After "later", the stream waits until the client repeats the
 * call. "refused" ends the stream, and the client may take this call and all later ones elsewhere.
 */
export type Declined = "later" | "refused";

/** The way in which the owner of a server serves one client. */
export interface RpcHandler<Request, Reply> {
  readonly send: (message: RpcResponse<Reply>) => void;
  /** Executes a call, and calls `reply` now or later. */
  readonly execute: (request: Request, reply: (body: Reply) => void) => Declined | void;
}

/** The state of the newest ticket that a client has used. */
interface Client<Request, Reply> {
  readonly ticket: number;
  /** The server's count of calls when it last heard this client. */
  heardAt: number;
  /** The last executed calls, each at its sequence number modulo the window. The number at an index only grows. */
  readonly executed: { readonly sequence: number; reply: Reply | undefined }[];
  /** The next call of a stream. All earlier ones were executed. */
  expected: number;
  /** True if the stream has ended at `expected`. */
  isRefused: boolean;
  /** The calls of a stream that have arrived before `expected`, by sequence number. */
  readonly early: Map<number, Request>;
}

export class RpcServer<Request, Reply> {
  readonly #options: RpcServerOptions<Request>;
  readonly #clients = new Map<string | number, Client<Request, Reply>>();
  /** Tickets ascend from a random number, so that those of an earlier process are not among them. */
  #lastTicket: number;
  /** A client that is not known needs a higher ticket than this. A lower one may have been used and forgotten. */
  #forgottenTicket: number;
  #calls = 0;

  constructor(options: RpcServerOptions<Request>) {
    this.#options = options;
    this.#lastTicket = options.random.uint32() * 0x8000;
    this.#forgottenTicket = this.#lastTicket;
  }

  /** Handles a message of the client with this name. A newer client with the same name replaces an older one. */
  receive(name: string | number, message: RpcRequest<Request>, handler: RpcHandler<Request, Reply>): void {
    // A ticket counts only from its first call on, so a late or repeated request for one does no harm.
    if (message.kind === "open")
      return handler.send({ kind: "opened", nonce: message.nonce, ticket: ++this.#lastTicket });
    const { mode } = this.#options;
    const { ticket, sequence, body } = message;
    const client = this.#clientOf(name, ticket);
    if (client === undefined) return handler.send({ kind: "expired", ticket });
    client.heardAt = ++this.#calls;
    const known = client.executed[sequence % mode.window];
    if (known !== undefined && known.sequence >= sequence) {
      const reply = known.sequence === sequence ? known.reply : undefined;
      if (reply !== undefined) handler.send({ kind: "reply", ticket, sequence, body: reply });
    } else if (mode.type === "calls") {
      this.#execute(client, sequence, body, handler);
    } else if (client.isRefused) {
      handler.send({ kind: "refused", ticket, sequence: client.expected });
    } else if (sequence === client.expected) {
      this.#advance(client, body, handler);
    } else {
      keepEarly(client, mode, sequence, body);
      handler.send({ kind: "missing", ticket, sequence: client.expected });
    }
  }

  /** Returns the state of a ticket, which begins with its first call. Returns undefined if the ticket has expired. */
  #clientOf(name: string | number, ticket: number): Client<Request, Reply> | undefined {
    const known = this.#clients.get(name);
    if (known?.ticket === ticket) return known;
    if (ticket <= (known?.ticket ?? this.#forgottenTicket) || ticket > this.#lastTicket) return undefined;
    if (known === undefined && this.#clients.size >= this.#options.clientsMax) this.#forgetOne();
    const client = {
      ticket,
      heardAt: 0,
      executed: [],
      expected: 1,
      isRefused: false,
      early: new Map<number, Request>(),
    };
    this.#clients.set(name, client);
    return client;
  }

  #forgetOne(): void {
    const [name, { ticket }] = [...this.#clients].reduce((left, right) =>
      left[1].heardAt < right[1].heardAt ? left : right,
    );
    this.#clients.delete(name);
    this.#forgottenTicket = Math.max(this.#forgottenTicket, ticket);
  }

  /** Executes the expected call of a stream, and the buffered ones that follow it. */
  #advance(client: Client<Request, Reply>, first: Request, handler: RpcHandler<Request, Reply>): void {
    for (let body: Request | undefined = first; body !== undefined; body = client.early.get(client.expected)) {
      client.early.delete(client.expected);
      const declined = this.#execute(client, client.expected, body, handler);
      if (declined === "refused") {
        client.isRefused = true;
        client.early.clear();
        handler.send({ kind: "refused", ticket: client.ticket, sequence: client.expected });
      }
      if (declined !== undefined) return;
      client.expected++;
    }
  }

  #execute(
    client: Client<Request, Reply>,
    sequence: number,
    request: Request,
    handler: RpcHandler<Request, Reply>,
  ): Declined | void {
    const { window, resendMs } = this.#options.mode;
    const call = { sequence, reply: undefined as Reply | undefined };
    const declined = handler.execute(request, (body) => {
      if (resendMs !== undefined) call.reply = body;
      handler.send({ kind: "reply", ticket: client.ticket, sequence, body });
    });
    if (declined === undefined) client.executed[sequence % window] = call;
    return declined;
  }
}

/** Buffers a call that has arrived early. If it does not fit, it is dropped, and the client sends it again. */
function keepEarly<Request>(
  client: Client<Request, unknown>,
  mode: OrderedStream<Request>,
  sequence: number,
  body: Request,
): void {
  let bytes = mode.bytesOf(body);
  for (const other of client.early.values()) bytes += mode.bytesOf(other);
  if (sequence < client.expected + mode.window && bytes <= mode.windowBytesMax) client.early.set(sequence, body);
}
