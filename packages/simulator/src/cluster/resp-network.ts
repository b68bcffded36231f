/**
 * The sockets between the SDK and the RESP servers of simulated nodes. As in TCP, bytes arrive in order and in arbitrary
 * pieces. A connection may stall, go silent, or be reset while a request or its reply is on the way.
 */
import { silentLog } from "@quipu/platform/process/log";
import { slotCount, type SlotRange } from "@quipu/routing";
import type { ClientSocket, ConnectSocket, SocketEvents } from "quipudb-client/internal";
import { InProcessSocket } from "quipudb/clients/in-process-socket";
import { RespServer } from "quipudb/resp/resp-server";
import { Users } from "quipudb/users/users";
import { SimulatedClock } from "../clock.ts";
import { check } from "../failure.ts";
import type { ProcessIncarnation } from "../scheduler.ts";
import { tellsOfDoubt } from "./error-text.ts";
import type { ClusterHost } from "./host.ts";
import type { LoadOptions } from "./load.ts";

type Options = Pick<LoadOptions, "hosts" | "scheduler" | "random" | "trace" | "guard" | "wanted" | "effects">;

const latencyUsMax = 500;
const stallUsMax = 1_000_000;
/** One write in this many meets a fault. */
const writesPerFault = 12;
const faults = ["socket reset", "socket reset", "socket reset", "socket stalled", "socket silent"] as const;

export class RespNetwork {
  /** If true, clients are told that each node leads some slots. A wrong map may cost them nothing but time. */
  inventsLeaders = false;
  readonly #options: Options;
  readonly #servers = new Map<ProcessIncarnation, RespServer>();
  #connections: SimulatedConnection[] = [];

  constructor(options: Options) {
    this.#options = options;
  }

  /** The address of all nodes. The port of a node is its number. */
  get address(): string {
    return `quipu://${this.#options.hosts.map(({ node }) => `simulated:${node}`).join()}`;
  }

  readonly connectSocket: ConnectSocket = ({ port }, events) => {
    const host = this.#options.hosts[port - 1] as ClusterHost;
    const connection = new SimulatedConnection(this.#options, host, this.#serverOf(host), events);
    this.#connections = [...this.#connections.filter(({ isOpen }) => isOpen), connection];
    return connection;
  };

  /** Called when a process has ended. If its machine has lost power, clients notice nothing until they write. */
  disconnected(incarnation: ProcessIncarnation): void {
    if (!this.#servers.delete(incarnation) || this.#options.random.chance(1, 3)) return;
    for (const connection of this.#connections) if (connection.incarnation === incarnation) connection.reset();
  }

  #inventLeaders(): ReadonlyMap<number, readonly Omit<SlotRange, "shard">[]> {
    const hosts = this.#options.hosts.filter(({ isReachable }) => isReachable);
    const firstOf = (at: number): number => Math.floor((at * slotCount) / hosts.length);
    return new Map(hosts.map(({ number }, at) => [number, [{ first: firstOf(at), last: firstOf(at + 1) - 1 }]]));
  }

  /** Returns the RESP server of a node that serves. It is created for the first client. */
  #serverOf({ node, incarnation, wall, process, isReachable }: ClusterHost): RespServer | undefined {
    const { scheduler, random, guard } = this.#options;
    if (!isReachable || process?.clientHandler === undefined) return undefined;
    const known = this.#servers.get(incarnation);
    if (known !== undefined) return known;
    // A connection catches its own exceptions, and logs them.
    const error = (fields: object, message: string): void =>
      guard(() => check(!incarnation.alive, "threw", () => `node ${node}: ${message} ${JSON.stringify(fields)}`));
    const server = new RespServer({
      replica: process.clientHandler,
      users: new Users([]),
      clock: new SimulatedClock(scheduler, wall, incarnation, random),
      log: { ...silentLog, error },
      ...{ random, bind: "simulated", port: node },
      options: {
        nodeAddresses: () => {
          const led = this.inventsLeaders ? this.#inventLeaders() : process.slotsByLeader;
          return this.#options.hosts.map(({ node: port, number }) => {
            return { name: `n${port}`, host: "simulated", port, isSelf: port === node, leads: led.get(number) ?? [] };
          });
        },
      },
    });
    process.clientPort = server;
    this.#servers.set(incarnation, server);
    return server;
  }
}

class SimulatedConnection implements ClientSocket {
  readonly incarnation: ProcessIncarnation;
  /** False once the client has been told of the end. The server may still get what was sent before. */
  isOpen = true;
  readonly #options: Options;
  readonly #host: ClusterHost;
  readonly #events: SocketEvents;
  readonly #toServer: Direction;
  readonly #toClient: Direction;
  /** Passes bytes to the server's socket. Undefined if the connection was refused. */
  readonly #server: ClientSocket | undefined;

  constructor(options: Options, host: ClusterHost, server: RespServer | undefined, events: SocketEvents) {
    [this.#options, this.#host, this.#events, this.incarnation] = [options, host, events, host.incarnation];
    this.#toServer = new Direction(options, this.incarnation);
    this.#toClient = new Direction(options, undefined);
    if (server === undefined) {
      this.reset();
      return;
    }
    const socket = new InProcessSocket({
      opened: () => undefined,
      received: (bytes) => {
        // A process that was killed in the middle of an event still runs to the end of that event.
        if (!this.incarnation.alive) return;
        // The SDK repeats some refused requests by itself, so its workload never sees these replies.
        if (tellsOfDoubt(new TextDecoder().decode(bytes))) options.effects.count("refused for a time in doubt");
        this.#send(this.#toClient, bytes, (piece) => this.isOpen && events.received(piece));
      },
      closed: () => this.#toClient.send(() => this.#close()),
    });
    this.#server = socket.client;
    this.#toServer.send(() => server.accept(socket));
    this.#toClient.send(() => this.isOpen && events.opened());
  }

  write(bytes: Uint8Array): void {
    if (!this.incarnation.alive) this.reset();
    else if (this.isOpen) this.#send(this.#toServer, bytes, (piece) => this.#server?.write(piece));
  }

  destroy(): void {
    this.reset();
  }

  /** Ends the connection for the client, which loses the replies that are still on their way. */
  reset(): void {
    const { scheduler, random } = this.#options;
    scheduler.schedule(random.below(latencyUsMax), undefined, () => this.#close());
  }

  #close(): void {
    if (!this.isOpen) return;
    this.isOpen = false;
    if (this.#server !== undefined) this.#toServer.send(() => this.#server?.destroy());
    this.#events.closed(new Error("the connection was reset"));
  }

  #send(direction: Direction, bytes: Uint8Array, receive: (piece: Uint8Array) => void): void {
    const { random, trace, scheduler } = this.#options;
    const { node } = this.#host;
    const text = (): string => JSON.stringify(new TextDecoder().decode(bytes));
    trace.addNumbers(scheduler.nowUs, node, bytes.length, () => `${scheduler.nowUs} socket of node ${node}: ${text()}`);
    // The sender may reuse its buffer.
    const copy = Uint8Array.from(bytes);
    const cut = random.chance(1, 4) ? random.below(copy.length) : 0;
    if (cut > 0) direction.send(() => receive(copy.subarray(0, cut)));
    this.#maybeFail(direction);
    direction.send(() => receive(copy.subarray(cut)));
  }

  #maybeFail(direction: Direction): void {
    const { random, wanted } = this.#options;
    if (wanted() !== "new" || !random.chance(1, writesPerFault)) return;
    const fault = faults[random.below(faults.length)] as (typeof faults)[number];
    this.#host.met(fault);
    if (fault === "socket silent") direction.isSilent = true;
    if (fault === "socket reset") this.reset();
    // After a reset, a stalled request may reach the node long after its retry.
    if (fault === "socket stalled" || random.chance(1, 2)) direction.stall(random.below(stallUsMax));
  }
}

/** One direction of a connection. It delivers in order, also to a process that was paused. */
class Direction {
  /** True if everything that is sent from now on is lost. */
  isSilent = false;
  readonly #options: Options;
  readonly #receiver: ProcessIncarnation | undefined;
  readonly #queue: (() => void)[] = [];
  #stalledUntilUs = 0;

  constructor(options: Options, receiver: ProcessIncarnation | undefined) {
    this.#options = options;
    this.#receiver = receiver;
  }

  stall(us: number): void {
    this.#stalledUntilUs = this.#options.scheduler.nowUs + us;
  }

  send(deliver: () => void): void {
    const { scheduler, random } = this.#options;
    if (this.isSilent) return;
    this.#queue.push(deliver);
    const delayUs = Math.max(0, this.#stalledUntilUs - scheduler.nowUs) + random.below(latencyUsMax);
    scheduler.schedule(delayUs, this.#receiver, () => this.#queue.shift()?.());
  }
}
