/** Sends commands at a fixed rate, whatever the server does, so that a pause counts for every command that it delays. */
import { once } from "node:events";
import { connect, type Socket } from "node:net";
import { setTimeout as pause } from "node:timers/promises";

export interface FixedRateRun {
  /** The duration of the work. */
  readonly seconds: number;
  readonly p99Ms: number;
  readonly maxMs: number;
}

/** Sends `perSecond` commands while `work` runs. Each must have an integer as its reply. */
export async function atFixedRate(
  port: number,
  perSecond: number,
  command: () => string,
  work: () => Promise<unknown>,
): Promise<FixedRateRun> {
  const socket = connect({ port, host: "127.0.0.1", noDelay: true }).setEncoding("latin1");
  await once(socket, "connect");
  const sentMs: number[] = [];
  const latencies: number[] = [];
  let refusal: string | undefined;
  socket.on("data", (text: string) => {
    const nowMs = performance.now();
    if (text.includes("-")) refusal ??= text.slice(text.indexOf("-")).slice(0, 200);
    for (let at = text.indexOf("\n"); at >= 0; at = text.indexOf("\n", at + 1)) {
      latencies.push(nowMs - (sentMs[latencies.length] as number));
    }
  });
  const startMs = performance.now();
  const timer = setInterval(() => {
    let text = "";
    // A command counts from when it was due, but the server is not to blame if this timer is late.
    for (const nowMs = performance.now(); sentMs.length < ((nowMs - startMs) * perSecond) / 1000; text += command()) {
      sentMs.push(Math.max(startMs + (sentMs.length * 1000) / perSecond, nowMs - 1));
    }
    socket.write(text, "latin1");
  }, 1);
  await work().finally(() => clearInterval(timer));
  const seconds = (performance.now() - startMs) / 1000;
  while (latencies.length < sentMs.length && !socket.destroyed) await pause(10);
  socket.destroy();
  if (refusal !== undefined) throw new Error(`the server answered: ${refusal}`);
  latencies.sort((left, right) => left - right);
  return { seconds, p99Ms: latencies[Math.floor(latencies.length * 0.99)] ?? NaN, maxMs: latencies.at(-1) ?? NaN };
}

export function incrCommand(key: string): string {
  return `*2\r\n$4\r\nINCR\r\n$${key.length}\r\n${key}\r\n`;
}

/** Connections that each have one command in progress at most, as the pools of applications do. */
export class ConnectionPool {
  /** The one that has been idle for the longest time is first. */
  readonly #idle: Socket[] = [];
  readonly #sentMs = new Map<Socket, number>();
  /** For each command that waits for a connection, the time when it was due. */
  readonly #waitingMs: number[] = [];
  readonly #command: () => string;
  #latenciesMs: number[] = [];
  #failure: Error | undefined;

  /** Spreads the connections evenly over the ports. Each command must have an integer as its reply. */
  constructor(ports: readonly number[], connections: number, command: () => string) {
    this.#command = command;
    for (let count = 0; count < connections; count++) {
      const socket = connect({ port: ports[count % ports.length] ?? 0, host: "127.0.0.1", noDelay: true });
      socket.setEncoding("latin1").on("data", (reply: string) => this.#onReply(socket, reply));
      socket.on("error", (error) => (this.#failure ??= error));
      socket.on("end", () => (this.#failure ??= new Error("the server closed a connection")));
      this.#idle.push(socket);
    }
  }

  /** Resolves to the latencies in ascending order, when all commands are answered. They include the wait for a connection. */
  async run(perSecond: number, seconds: number): Promise<readonly number[]> {
    this.#latenciesMs = [];
    const startMs = performance.now();
    let due = 0;
    const timer = setInterval(() => {
      for (const nowMs = performance.now(); due < ((nowMs - startMs) * perSecond) / 1000; due++) {
        this.#waitingMs.push(nowMs);
        this.#sendNext();
      }
    }, 1);
    await pause(seconds * 1000);
    clearInterval(timer);
    while (this.#sentMs.size > 0 && this.#failure === undefined) await pause(1);
    if (this.#failure !== undefined) throw this.#failure;
    return this.#latenciesMs.sort((left, right) => left - right);
  }

  close(): void {
    for (const socket of [...this.#idle, ...this.#sentMs.keys()]) socket.destroy();
  }

  #sendNext(): void {
    if (this.#idle.length === 0 || this.#waitingMs.length === 0) return;
    const socket = this.#idle.shift() as Socket;
    this.#sentMs.set(socket, this.#waitingMs.shift() as number);
    socket.write(this.#command(), "latin1");
  }

  #onReply(socket: Socket, reply: string): void {
    if (!reply.startsWith(":")) this.#failure ??= new Error(`the server answered: ${reply}`);
    this.#latenciesMs.push(performance.now() - (this.#sentMs.get(socket) as number));
    this.#sentMs.delete(socket);
    this.#idle.push(socket);
    this.#sendNext();
  }
}
