/**
 * Counts through the real SDK and the real RESP server, over faulty sockets. Each addition raises its own octal digit of
 * a counter, so every value shows how often each addition was applied: once if it was acknowledged, never after a
 * definite error, and at most once if its outcome is unknown. It also shows in which order they were applied.
 */
import { type Outcome, QuipuError } from "@quipu/core";
import { type Client, type ClientOptions, connect, isFailureOf } from "quipudb-client";
import type { ConnectSocket } from "quipudb-client/internal";
import { SimulatedClock, WallClock } from "../clock.ts";
import type { LoadOptions } from "../cluster/load.ts";
import { RespNetwork } from "../cluster/resp-network.ts";
import { check, type CheckName } from "../failure.ts";
import type { ProcessIncarnation } from "../scheduler.ts";
import { type MixedWorkload, named, type ReadState, type WorkloadOptions } from "./workload.ts";

/** The number of counters in use at a time: enough that batches and transactions go over shards. */
const countersInUse = 4;
/** The octal digits that fit into a counter. A full counter is replaced by a new one. */
const digitsMax = 20;
/** The most calls of each client in one turn. The SDK puts them into batches. */
const callsMax = 4;
/** The longest time for which a turn waits for its calls, so that a silent socket does not hold up other workloads. */
const turnUsMax = 100_000;

/** The longest time-out that a call sets for itself. */
const ownTimeoutMsMax = 200;

/** Amounts that no counter can take together. */
const tooMuch = [2n ** 62n, 2n ** 62n];

/** A client that outlasts most failovers. It soon tries a second node, and its sessions may expire while it retries. */
const patient: ClientOptions = {
  requestTimeoutMs: 10_000,
  silenceTimeoutMs: 3_000,
  sessionTtlMs: 4_000,
  minHedgeDelayMs: 20,
};
/** A client whose calls often time out. */
const impatient: ClientOptions = { requestTimeoutMs: 120, silenceTimeoutMs: 1_000, sessionTtlMs: 2_000, sessions: 2 };

/** One call of the SDK that adds to one counter or, in a transaction, to two. */
interface Call {
  readonly client: Client;
  /** The node of each time that it was sent, by counter. */
  readonly sentTo: Map<Digits, number[]>;
  readonly isTransaction: boolean;
  /** True if it holds its amounts and then settles them. It is a transaction too. */
  readonly isJob: boolean;
  /** True if it was last sent as one transaction with others. */
  isShared: boolean;
  outcome: Outcome | "acknowledged" | "open";
  /** True once a value has shown one of its additions. */
  isSeen: boolean;
}

function newCall(client: Client, counters: readonly Digits[]): Call {
  return {
    client,
    sentTo: new Map(counters.map((each) => [each, []])),
    isTransaction: counters.length > 1,
    isJob: false,
    isShared: false,
    outcome: "open",
    isSeen: false,
  };
}

/** A counter, and the call that raises each of its digits. */
class Digits {
  readonly key: string;
  readonly calls: Call[] = [];

  constructor(key: string) {
    this.key = key;
  }

  get acknowledged(): readonly Call[] {
    return this.calls.filter(({ outcome }) => outcome === "acknowledged");
  }

  /** Gives the next digit to `call`, and returns the amount to add. */
  take(call: Call): bigint {
    return 8n ** BigInt(this.calls.push(call) - 1);
  }

  /** Checks that `value`, the reply to `call`, has no later addition of the same client. */
  checkOrder(value: bigint, call: Call): void {
    // A call that was repeated may have been refused at first, and others may then overtake it.
    if (call.sentTo.get(this)?.length !== 1) return;
    const own = this.calls.indexOf(call);
    for (const [digit, later] of this.calls.entries()) {
      if (digit <= own || !areOrdered(call, later)) continue;
      const text = (): string => `${this.key} is 0o${value.toString(8)}: addition ${digit} has overtaken ${own}`;
      check(((value >> BigInt(3 * digit)) & 7n) === 0n, "reply-order", text);
    }
  }

  /** Checks that the value has no addition too often. If it lacks one of `expected`, the check `name` fails. */
  check(value: bigint, expected: readonly Call[], name: CheckName): void {
    const shown = `${this.key} is 0o${value.toString(8)}`;
    check(value >> BigInt(3 * this.calls.length) === 0n, "reply-differs", () => `${shown}, which nobody has added`);
    for (const [digit, call] of this.calls.entries()) {
      const times = Number((value >> BigInt(3 * digit)) & 7n);
      const text = (): string => `${shown}: addition ${digit} (${call.outcome}) was applied ${times} times`;
      check(times <= (call.outcome === "definite" ? 0 : 1), "applied-too-often", text);
      call.isSeen ||= times > 0;
      check(times > 0 || !expected.includes(call), name, text);
    }
  }
}

/** Transactions that only add do not wait for each other, and a job adds only in its second request. */
function areOrdered(earlier: Call, later: Call): boolean {
  if (earlier.isJob || later.isJob) return false;
  return earlier.client === later.client && !(earlier.isTransaction && later.isTransaction);
}

export class SdkWorkload implements MixedWorkload {
  readonly #options: WorkloadOptions;
  readonly #load: LoadOptions;
  readonly #network: RespNetwork;
  readonly #clients = new Map<ClientOptions, Client>();
  readonly #counters: Digits[] = [];
  readonly #inUse: Digits[] = [];
  /** All connection attempts and calls so far. None of them rejects. */
  readonly #begun: Promise<void>[] = [];
  #ids = 0;
  #turns = 0;

  constructor(options: WorkloadOptions, load: LoadOptions) {
    this.#options = options;
    this.#load = load;
    this.#network = new RespNetwork({ ...load, random: options.random });
  }

  open(): Promise<void> {
    return Promise.race([patient, impatient].map((settings) => this.#track(this.#connect(settings))));
  }

  async #connect(settings: ClientOptions, isOver = this.#options.isOver): Promise<void> {
    const { random } = this.#options;
    const { scheduler } = this.#load;
    const clock = new SimulatedClock(scheduler, new WallClock(scheduler), { alive: true }, random);
    const { address } = this.#network;
    while (!this.#clients.has(settings) && !isOver()) {
      try {
        const options = {
          ...settings,
          connectTimeoutMs: 2_000,
          maxBackoffMs: 300,
          ports: { connectSocket: this.#connectSocket, clock, random, uniqueId: () => `id ${++this.#ids}` },
        };
        this.#clients.set(settings, await connect(address, options));
      } catch (error) {
        if (!(error instanceof QuipuError) || error.code !== "CONNECTION_LOST") throw error;
      }
    }
  }

  /** Connects, and notes to which node each addition is sent. */
  readonly #connectSocket: ConnectSocket = (endpoint, events) => {
    const socket = this.#network.connectSocket(endpoint, events);
    const write = (bytes: Uint8Array): void => {
      for (const request of new TextDecoder().decode(bytes).split(/Q\.BATCH|Q\.ONCE/))
        this.#noteSent(request, endpoint.port);
      socket.write(bytes);
    };
    return { write, destroy: () => socket.destroy() };
  };

  #noteSent(request: string, node: number): void {
    const transactions = new Set<Call>();
    for (const [, number, amount = ""] of request.matchAll(/digits (\d+)\r\n\$\d+\r\n(\d+)/g)) {
      const counter = this.#counters[Number(number)] as Digits;
      const call = counter.calls[BigInt(amount).toString(8).length - 1] as Call;
      call.sentTo.get(counter)?.push(node);
      if (call.isTransaction && !call.isJob) transactions.add(call);
    }
    if (request.split(/Q\.HOLD\r|Q\.SETTLE/).length > 2 && request.includes("TXN"))
      this.#options.effects.count("SDK holds shared");
    const isShared = transactions.size > 1;
    if (isShared) this.#options.effects.count("SDK transactions shared");
    for (const call of transactions) {
      if (call.isShared && !isShared) {
        this.#options.effects.count("SDK transaction sent again alone");
        // It must still keep its order.
        for (const nodes of call.sentTo.values()) nodes.shift();
      }
      call.isShared = isShared;
    }
  }

  #track(action: Promise<unknown>): Promise<void> {
    const tracked = action.then(() => undefined, this.#load.fail);
    this.#begun.push(tracked);
    return tracked;
  }

  async step(): Promise<void> {
    const { random, asker } = this.#options;
    const calls = [...this.#clients.values()].flatMap((client) =>
      Array.from({ length: 1 + random.below(callsMax) }, () => this.#track(this.#call(client))),
    );
    // Beside other workloads there are few turns, so the first ones have jobs that can share a request.
    if (this.#turns++ < 2)
      for (const client of this.#clients.values())
        calls.push(...[0, 1].map((at) => this.#track(this.#runJob(client, at))));
    await Promise.race([Promise.all(calls), asker.pause(turnUsMax)]);
  }

  #call(client: Client): Promise<unknown> {
    const { random } = this.#options;
    const index = random.below(countersInUse);
    const counter = this.#counterAt(index);
    const choice = random.below(8);
    if (choice < 2) return this.#read(client, counter);
    if (choice > 2) return this.#add(client, [counter]);
    const count = 1 + random.below(3);
    if (random.chance(1, 3))
      return Promise.all(Array.from({ length: count }, (_, at) => this.#runJob(client, index + at)));
    return Promise.all(
      Array.from({ length: count }, (_, at) => this.#addToTwo(client, index + at, random.chance(1, 8))),
    );
  }

  #addToTwo(client: Client, index: number, overflows: boolean): Promise<boolean> {
    const [first, second] = [index % countersInUse, (index + 1) % countersInUse];
    return this.#add(client, [this.#counterAt(first), this.#counterAt(second)], overflows);
  }

  /** Holds a digit of two counters, and settles it. */
  async #runJob(client: Client, index: number): Promise<void> {
    const counters = [index, index + 1].map((each) => this.#counterAt(each % countersInUse));
    const call: Call = { ...newCall(client, counters), isJob: true };
    const amounts = Object.fromEntries(counters.map((each) => [each.key, each.take(call)]));
    let step: "hold" | "settle" = "hold";
    try {
      const hold = await client.hold(amounts, { forMs: 2_000 });
      step = "settle";
      const { values } = await hold.settle(amounts);
      call.outcome = "acknowledged";
      counters.forEach((each, at) => each.check(values[at] ?? 0n, [call], "reply-differs"));
      this.#options.effects.count("SDK hold settled");
    } catch (error) {
      if (!isFailureOf(step, error)) throw error;
      const isEndedByItself = step === "settle" && error.code === "HOLD_ENDED";
      check(
        !isEndedByItself,
        "applied-too-often",
        () => `a settlement of ${Object.keys(amounts).join()} was run twice`,
      );
      call.outcome = step === "hold" ? "definite" : error.outcome;
    }
  }

  #counterAt(index: number): Digits {
    const present = this.#inUse[index];
    if (present !== undefined && present.calls.length < digitsMax) return present;
    const counter = new Digits(`digits ${this.#counters.length}`);
    this.#counters.push(counter);
    return (this.#inUse[index] = counter);
  }

  /** Adds to the counters in one call. Resolves to true if it was acknowledged. If it `overflows`, it must fail. */
  async #add(client: Client, counters: readonly [Digits, ...Digits[]], overflows = false): Promise<boolean> {
    const { random, effects } = this.#options;
    const [first] = counters;
    const call = newCall(client, counters);
    // A transaction is acknowledged before all shards have finished it, and only reads wait for that.
    const before = counters.flatMap(({ acknowledged }) => acknowledged.filter(({ isTransaction }) => !isTransaction));
    const open = first.calls.findLast((each) => each.outcome === "open" && areOrdered(each, call));
    const options = {
      ...(random.chance(1, 4) && { idempotencyKey: `${first.key}/${first.calls.length}` }),
      // Such a call may leave its batch before the others.
      ...(random.chance(1, 6) && { timeoutMs: 1 + random.below(ownTimeoutMsMax) }),
    };
    try {
      const values = call.isTransaction
        ? await client.transaction(
            (steps) => [
              ...counters.map((each) => steps.add(each.key, each.take(call))),
              ...(overflows ? tooMuch : []).map((amount) => steps.add("overflowing", amount)),
            ],
            options,
          )
        : [await client.counter(first.key).add(first.take(call), options)];
      call.outcome = "acknowledged";
      check(!overflows, "reply-differs", () => `a transaction on ${first.key} was committed although it overflows`);
      counters.forEach((each, at) => each.check(values[at] ?? 0n, [...before, call], "reply-differs"));
      counters.forEach((each, at) => each.checkOrder(values[at] ?? 0n, call));
      const nodes = [open, call].flatMap((each) => each?.sentTo.get(first) ?? []);
      if (open?.outcome === "acknowledged" && nodes.length === 2 && nodes[0] !== nodes[1])
        effects.count("SDK calls in order on two nodes");
      effects.count("SDK call acknowledged");
    } catch (error) {
      if (!isFailureOf(call.isTransaction ? "transaction" : "add", error)) throw error;
      check(
        overflows || error.code !== "OVERFLOW",
        "reply-differs",
        () => `${first.key} got the refusal of another call`,
      );
      call.outcome = error.outcome;
      if (options.timeoutMs !== undefined) effects.count("SDK call given up at its own time-out");
    }
    return call.outcome === "acknowledged";
  }

  async #read(client: Client, counter: Digits): Promise<void> {
    const { key, acknowledged } = counter;
    try {
      counter.check(await client.counter(key).get(), acknowledged, "read-stale");
    } catch (error) {
      if (!isFailureOf("get", error)) throw error;
    }
  }

  disconnected(incarnation: ProcessIncarnation): void {
    this.#network.disconnected(incarnation);
  }

  /** Every call must end, and the client that went through all faults must be able to count again. */
  async finish(): Promise<void> {
    await Promise.all(this.#begun);
    const client = this.#clients.get(patient);
    if (client !== undefined) while (!(await this.#add(client, [this.#counterAt(0)])));
    if (this.#load.swarm.nodes > 1) await this.#callAcrossLanes();
    for (const each of this.#clients.values()) await each.close();
  }

  /**
   * Makes calls on one counter that go to different nodes at the same time. During the faults that is rare: often one node
   * leads all shards, or a call is sent again.
   */
  async #callAcrossLanes(): Promise<void> {
    this.#network.inventsLeaders = true;
    // A new client asks for the leaders at once.
    const settings = { ...patient, minHedgeDelayMs: 2_000 };
    await this.#connect(settings, () => false);
    const client = this.#clients.get(settings) as Client;
    for (let index = 0; index < countersInUse; index++) {
      const next = (index + 1) % countersInUse;
      await Promise.all([
        this.#addToTwo(client, index, false),
        ...(index % 2 === 0 ? [] : [this.#addToTwo(client, index, true)]),
        this.#add(client, [this.#counterAt(next)]),
        this.#add(client, [this.#counterAt(index)]),
        this.#runJob(client, index),
        this.#runJob(client, next),
      ]);
    }
  }

  checkState(read: ReadState): void {
    const valueOf = ({ key }: Digits): bigint => {
      const found = read({ type: "get", ...named(key) });
      return found.type === "integer" ? BigInt(found.value) : 0n;
    };
    for (const counter of this.#counters) counter.check(valueOf(counter), counter.acknowledged, "acknowledged-lost");
    // Whatever a value has shown must be there, also on the other counter of its transaction.
    for (const counter of this.#counters) {
      const seen = counter.calls.filter(({ isSeen }) => isSeen);
      counter.check(valueOf(counter), seen, "transaction-torn");
      if (seen.some(({ outcome }) => outcome === "unknown")) this.#options.effects.count("SDK call in doubt applied");
    }
  }
}
