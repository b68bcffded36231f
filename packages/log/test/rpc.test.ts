/** Calls between nodes, while messages are lost, repeated and late, and while both sides restart. */
import { SeededRandom } from "@quipu/core";
import { effort } from "@quipu/processes/testing";
import type { RpcRequest, RpcResponse } from "@quipu/protocol";
import { describe, expect, test } from "vitest";
import { RpcClient } from "../src/rpc/client.ts";
import type { RpcMode } from "../src/rpc/mode.ts";
import { type Declined, RpcServer } from "../src/rpc/server.ts";

const stream = {
  type: "stream",
  window: 4,
  windowBytesMax: 100,
  resendMs: 4,
  resendBytesMax: 20,
  bytesOf: () => 10,
} as const;
const repeatedCalls = { type: "calls", window: 256, resendMs: 4 } as const;
const singleCalls = { type: "calls", window: 4, resendMs: undefined } as const;

/** Clients that send ascending numbers to one server, which replies with their negation. A step is a millisecond. */
class World {
  readonly random: SeededRandom;
  /** The name of the client that has made each call. */
  readonly callers: number[] = [];
  readonly executed: number[] = [];
  readonly outcomes = new Map<number, "reply" | "lost" | "refused">();
  readonly requests: RpcRequest<number>[] = [];
  readonly clients = new Map<number, RpcClient<number, number, number>>();
  /** Returns the delay of each copy of a message. */
  delays: () => readonly number[] = () => [1];
  declines: () => Declined | undefined = () => undefined;
  readonly #mode: RpcMode<number>;
  readonly #due = new Map<number, (() => void)[]>();
  #server!: RpcServer<number, number>;
  #nowMs = 0;

  constructor(mode: RpcMode<number>, seed = 1) {
    this.#mode = mode;
    this.random = new SeededRandom(seed);
    this.restartServer();
  }

  restartServer(): void {
    this.#server = new RpcServer({ mode: this.#mode, random: this.random, clientsMax: 2 });
  }

  /** Loses a fifth of the messages, and repeats a fifth, perhaps much later. */
  breakNetwork(): void {
    const { random } = this;
    this.delays = () => [
      ...(random.chance(1, 5) ? [] : [1 + random.below(5)]),
      ...(random.chance(1, 5) ? [1 + random.below(100)] : []),
    ];
  }

  /** Makes a call if there is room, on a new client if the last one is done. */
  call(name = 0, timeoutMs = 500): void {
    const last = this.clients.get(name);
    const client = last === undefined || (last.hasEnded && last.calls.length === 0) ? this.#connect(name) : last;
    if (!client.hasRoom) return;
    const number = this.callers.push(name) - 1;
    client.call(number, number, timeoutMs);
  }

  pass(ms: number): void {
    for (let step = 0; step < ms; step++) {
      for (const action of this.#due.get(++this.#nowMs) ?? []) action();
      for (const client of this.clients.values()) client.tick();
    }
  }

  serve(name: number, message: RpcRequest<number>): void {
    this.#server.receive(name, message, {
      send: (response: RpcResponse<number>) =>
        this.#later(this.delays(), () => this.clients.get(name)?.receive(response)),
      execute: (number, reply) => {
        const declined = this.declines();
        if (declined !== undefined) return declined;
        this.executed.push(number);
        return this.#later([1 + (number % 3)], () => reply(-number));
      },
    });
  }

  #connect(name: number): RpcClient<number, number, number> {
    const end = (call: number, outcome: "reply" | "lost" | "refused"): void => {
      if (this.outcomes.has(call)) throw new Error(`call ${call} has ended twice`);
      this.outcomes.set(call, outcome);
    };
    const client = new RpcClient<number, number, number>({
      mode: this.#mode,
      random: this.random,
      nowMs: () => this.#nowMs,
      send: (message) => {
        this.requests.push(message);
        this.#later(this.delays(), () => this.serve(name, message));
      },
      onReply: (call, reply) => {
        if (reply !== -call) throw new Error(`call ${call} got the reply ${reply}`);
        end(call, "reply");
      },
      onLost: (call) => end(call, "lost"),
      onRefused: (calls) => {
        for (const call of calls) end(call, "refused");
      },
    });
    this.clients.set(name, client);
    return client;
  }

  #later(delays: readonly number[], action: () => void): void {
    for (const ms of delays) this.#due.set(this.#nowMs + ms, [...(this.#due.get(this.#nowMs + ms) ?? []), action]);
  }
}

const ascending = (numbers: readonly number[]): number[] => numbers.toSorted((left, right) => left - right);

describe.each([
  ["a stream", stream],
  ["repeated calls", repeatedCalls],
  ["calls that are sent once", singleCalls],
])("%s", (_, mode) => {
  test("whatever fails, a call ends once, runs at most once, and does not run if it was refused", () => {
    const seen = new Set<string>();
    for (let seed = 1; seed <= effort(300); seed++) {
      const world = new World(mode, seed);
      const { random, executed, outcomes, callers } = world;
      world.breakNetwork();
      if (mode === stream) world.declines = () => (["later", "later", "refused"] as const)[random.below(20)];
      for (let step = 0; step < 500; step++) {
        // The server has room for two clients, so the third one makes it forget another.
        world.call(random.chance(1, 50) ? 2 : random.below(2), 30);
        if (random.chance(1, 100)) world.restartServer();
        if (random.chance(1, 30)) world.clients.get(random.below(2))?.end("was given up");
        world.pass(1);
      }
      world.pass(300);
      expect(outcomes.size).toBe(callers.length);
      expect(new Set(executed).size).toBe(executed.length);
      expect(executed.filter((call) => outcomes.get(call) === "refused")).toEqual([]);
      for (const name of mode === stream ? [0, 1, 2] : []) {
        const own = executed.filter((call) => callers[call] === name);
        expect(own).toEqual(ascending(own));
      }
      for (const outcome of outcomes.values()) seen.add(outcome);
    }
    expect(seen.size).toBe(mode === stream ? 3 : 2);
  });

  test("a restarted server executes no call of its earlier process, and the client need not wait for its timeout", () => {
    const world = new World(mode);
    world.call();
    world.pass(3);
    world.delays = () => [];
    world.pass(1);
    world.delays = () => [1];
    world.restartServer();
    for (const message of world.requests) world.serve(0, message);
    world.pass(1);
    expect([world.executed, world.outcomes.get(0)]).toEqual([[0], "lost"]);
  });

  test("late messages of an earlier client do not disturb its successor", () => {
    const world = new World(mode);
    world.call();
    world.pass(10);
    world.clients.clear();
    for (let round = 0; round < 2; round++) {
      world.call();
      world.pass(10);
      for (const message of world.requests) world.serve(0, message);
    }
    expect([...world.outcomes.values()]).toEqual(["reply", "reply", "reply"]);
    expect(world.executed).toEqual([0, 1, 2]);
  });
});

test.each([stream, repeatedCalls])("$type: if only the network fails, every call gets its reply", (mode) => {
  for (let seed = 1; seed <= effort(100); seed++) {
    const world = new World(mode, seed);
    world.breakNetwork();
    for (let step = 0; step < 300; step++) {
      world.call(step % 2);
      world.pass(1);
    }
    world.pass(500);
    expect([...world.outcomes.values()]).toEqual(world.callers.map(() => "reply"));
  }
});

test("a stream repeats a missing call at once, and not the calls that the server has buffered", () => {
  const world = new World({ ...stream, resendMs: 100 });
  for (const delays of [[1], [], [1]]) {
    world.delays = () => delays;
    world.call();
    world.pass(10);
  }
  expect(world.executed).toEqual([0, 1, 2]);
  expect(world.requests.flatMap((message) => (message.kind === "call" ? [message.body] : []))).toEqual([0, 1, 2, 1]);
});

test.each([
  [stream, 4],
  [{ ...stream, windowBytesMax: 20 }, 2],
])("a stream limits the number and the size of its unanswered calls (%#)", (mode, count) => {
  const world = new World(mode);
  for (let call = 0; call < 10; call++) world.call();
  expect(world.callers).toHaveLength(count);
});
