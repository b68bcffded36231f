/**
 * A real node with its RESP ports, in this process: on a disk in memory, and with a clock that moves only when it is
 * told to.
 */
import { Duplex } from "node:stream";
import { ClusterHandler, ClusterNode, type ClusterNodeSettings, requestMerge, watchedShards } from "@quipu/cluster";
import { type Clock, lsn, type Lsn, SeededRandom } from "@quipu/core";
import { type Log, silentLog } from "@quipu/platform/process/log";
import { keySlot, slotCount, SlotSet } from "@quipu/routing";
import { type RequestHandler, type EventReader, KeyEvents, machinesOf } from "@quipu/shard";
import { SimulatedDisk, storeOn } from "@quipu/simulator";
import { channelDatabases, type CounterFailpoint, CounterMachine, type MachineLimits } from "@quipu/state";
import { claimChecker, nextHoldEndMs, storedEntries, type StoredEntry } from "@quipu/state/testing";
import { filesFrom, loadIntoMemory } from "@quipu/store";
import type { RedisClusterView } from "quipudb/resp/base/cluster-view";
import { RespServer } from "quipudb/resp/resp-server";
import { keepRules } from "quipudb/rules/keep-rules";
import { User } from "quipudb/users/rights";
import { Users } from "quipudb/users/users";
import { Failure } from "./failure.ts";
import { encode, Inbox, type Reply } from "./reply.ts";
import { bytesOf, type SendStep, type Words } from "./request.ts";
import { adminSecret, shopRights } from "./values.ts";

interface Timer {
  readonly atMs: number;
  readonly delayMs: number;
  readonly callback: () => void;
}

/** The clock of one incarnation of a node. */
class SteppedClock implements Clock {
  nowMs: number;
  readonly timers = new Set<Timer>();
  turns: (() => void)[] = [];
  readonly #originMs: number;

  constructor(nowMs: number) {
    this.nowMs = nowMs;
    this.#originMs = nowMs - 1_000;
  }

  monotonicMs(): number {
    return this.nowMs - this.#originMs;
  }

  wallMs(): number {
    return this.nowMs;
  }

  setTimer(delayMs: number, callback: () => void): () => void {
    const timer = { atMs: this.nowMs + Math.ceil(delayMs), delayMs, callback };
    this.timers.add(timer);
    return () => void this.timers.delete(timer);
  }

  endOfTurn(callback: () => void): void {
    this.turns.push(callback);
  }

  /** The timer that is due first. */
  next(): Timer | undefined {
    let first: Timer | undefined;
    for (const timer of this.timers) if (timer.atMs < (first?.atMs ?? Infinity)) first = timer;
    return first;
  }
}

/** The server's end of a connection. */
class MemorySocket extends Duplex {
  readonly inbox = new Inbox();

  override _read(): void {}

  override _write(chunk: Buffer, _encoding: string, done: () => void): void {
    this.inbox.receive(chunk);
    done();
  }

  destroySoon(): void {
    this.end(() => this.destroy());
  }
}

/**
 * While a request waits, short timers run early and time stands still. So nodes that need different pauses, such as
 * those between attempts of a transaction, still give the same expiry times.
 */
const shortTimerMs = 20;
const shortTimersMax = 50;
/** No request may wait longer, unless it asks for it. */
const replyMsMax = 2_000;
/** More shards than any scenario makes. */
const shardsMax = 64;

/** The start of a node fills a file of its log with zeroes, so the files are no larger than the requests need. */
function logSettings(requestBytesMax: number): ClusterNodeSettings {
  const bytesMax = 16 * 1_024 + Math.min(12 * requestBytesMax, 3 * requestBytesMax + 2 ** 20);
  const frameBytesMax = bytesMax + 16 * 1_024;
  return {
    wal: { segmentBytes: 2 ** Math.ceil(Math.log2(2 * frameBytesMax)), frameBytesMax, groupsMax: 20 },
    raft: { appendBytesMax: bytesMax, persistBytesMax: bytesMax, core: { messageBytesMax: bytesMax } },
  };
}

const redisClusterOfOne: RedisClusterView = {
  self: "n",
  nodes: [{ name: "n", id: "0".repeat(40), host: "127.0.0.1", port: 7_382, isOnline: true, position: 0 }],
  shards: [{ ranges: [{ first: 0, last: slotCount - 1 }], leader: "n", term: 1, servedBy: ["n"] }],
};

export interface MemoryNodeOptions {
  readonly shards: number;
  readonly nowMs: number;
  /** Size of the largest step. */
  readonly requestBytesMax: number;
  /** Gets what the node throws, or logs as an error. The node stops working when it has an entry. */
  readonly thrown: unknown[];
  readonly failpoint: CounterFailpoint | undefined;
  readonly limits?: Partial<MachineLimits> | undefined;
  /** Gets each record of each shard's log once, in order. */
  readonly onRecord?: ((shard: number, position: Lsn, record: Uint8Array) => void) | undefined;
}

/** The parts of a node that last from a start to a crash. */
interface Incarnation {
  readonly node: ClusterNode;
  readonly clusterHandler: ClusterHandler;
  readonly plain: RespServer;
  readonly cluster: RespServer;
  readonly admin: User | undefined;
  /** The readers of all channels. */
  readonly subscribers: readonly EventReader[];
  readonly sockets: Map<string, MemorySocket>;
  /** The shards whose logs are read for `onRecord`. */
  readonly followed: Set<number>;
}

export class MemoryNode {
  /** The last fencing token of each lock. */
  readonly tokens = new Map<string, string>();
  readonly #options: MemoryNodeOptions;
  readonly #random = new SeededRandom(1);
  #disk = new SimulatedDisk({ random: this.#random, complete: queueMicrotask });
  #clock: SteppedClock;
  #incarnation: Incarnation | undefined;
  readonly #entries = new WeakMap<CounterMachine, { at: string; entries: readonly StoredEntry[] }>();
  /** By shard: the last position that `onRecord` has got. */
  readonly #readUpTo = new Map<number, number>();

  constructor(options: MemoryNodeOptions) {
    this.#options = options;
    this.#clock = new SteppedClock(options.nowMs);
  }

  get nowMs(): number {
    return this.#clock.nowMs;
  }

  get #up(): Incarnation {
    if (this.#incarnation === undefined) throw new Error("the node has not started");
    return this.#incarnation;
  }

  get machines(): readonly CounterMachine[] {
    return machinesOf(this.#up.clusterHandler.handler);
  }

  /** The stored entries of each shard. */
  get entries(): readonly (readonly StoredEntry[])[] {
    return this.machines.map((machine) => {
      const at = `${machine.appliedLsn} ${machine.epoch}`;
      if (this.#entries.get(machine)?.at !== at) this.#entries.set(machine, { at, entries: storedEntries(machine) });
      return this.#entries.get(machine)?.entries ?? [];
    });
  }

  /** The time at which the next open hold expires. */
  get nextHoldEndMs(): number {
    return Math.min(...this.machines.map(nextHoldEndMs));
  }

  /** False: the next request of the client opens a new connection, for example after CLIENT KILL. */
  isConnected(client: string): boolean {
    return this.#up.sockets.get(client)?.destroyed === false;
  }

  /** Returns the messages since the last call, each as its channel and its text. */
  takeMessages(): readonly string[] {
    return this.#up.subscribers.flatMap((reader) => {
      if (reader.hasGap || reader.endedBecause !== undefined) throw new Failure("answered", "a subscriber is dropped");
      return reader
        .takeMessages()
        .map(({ key, message }) => [key, message].map((each) => Buffer.from(each).toString("latin1")).join(" "));
    });
  }

  shardOf(key: string): number {
    return this.#up.node.shards.map.shardOf(keySlot(bytesOf(key)));
  }

  /** Starts the node, or kills it and starts it again after `downMs`. */
  async start(downMs = 0, clockProbationMs = 0): Promise<void> {
    const { shards, requestBytesMax, thrown, failpoint, limits } = this.#options;
    const isFirst = this.#incarnation === undefined;
    if (!isFirst) this.#disk = this.#disk.crash("all");
    const clock = (this.#clock = new SteppedClock(this.nowMs + downMs));
    const random = this.#random;
    const node = new ClusterNode({
      ...{ disk: this.#disk, store: storeOn(this.#disk), clock, random, cluster: 7, node: 1, initialEngine: "local" },
      ...(isFirst ? { shards } : {}),
      failpoints: failpoint === undefined ? {} : { counters: failpoint },
      bootstrap: { type: "create", initialMembers: [1] },
      settings: {
        ...logSettings(requestBytesMax),
        machine: { ...limits, checker: claimChecker },
        checkpoints: { intervalMs: 2 ** 40 },
        replica: { clockProbationMs },
      },
      onFatal: (error) => thrown.push(error),
    });
    await this.#finish(node.start(), "the start");
    const onHandler = (handler: RequestHandler): void => [plain, cluster].forEach((port) => port.serve(handler));
    const clusterHandler = new ClusterHandler({ node, clock, random, protocol: "two", onHandler });
    const users = new Users([adminSecret]);
    const log: Log = {
      ...silentLog,
      error: (fields, text) => thrown.push(new Error(`${text} ${JSON.stringify(fields)}`)),
    };
    const setup = {
      replica: clusterHandler.handler,
      users,
      clock,
      random: new SeededRandom(2),
      bind: "",
      port: 0,
      log,
    };
    const events = new KeyEvents({ shards: () => node.openShards && watchedShards(node.openShards, "7"), clock });
    const options = { allowFlush: true, events };
    const plain = new RespServer({ ...setup, options });
    const cluster = new RespServer({ ...setup, options: { ...options, cluster: () => redisClusterOfOne } });
    keepRules({
      clock,
      get replica() {
        return clusterHandler.handler;
      },
    });
    this.#incarnation = {
      node,
      clusterHandler,
      plain,
      cluster,
      admin: users.find(undefined, adminSecret),
      subscribers: Object.values(channelDatabases).map((database) =>
        events.open({ database, key: new Uint8Array(0), isPrefix: true }),
      ),
      sockets: new Map(),
      followed: new Set(),
    };
    // A split child would trim its first record before it is read.
    if (this.#options.onRecord !== undefined)
      for (let shard = 0; shard < shardsMax; shard++) node.openShards?.keepLog(shard, 0, "backup");
    await this.#settle();
  }

  async checkpoint(): Promise<void> {
    await this.#finish(this.#up.node.checkpoint(), "a checkpoint");
    // A load compares the state hash.
    const store = storeOn(this.#disk);
    for (const shard of this.#up.node.shards.map.shards) {
      if (!(await store.has(shard))) continue;
      const pins = store.pin();
      await loadIntoMemory(
        filesFrom((file) => store.chunksOf(file)),
        await store.pinManifest(shard, pins),
        new CounterMachine(),
      );
      pins.release();
    }
  }

  /**
   * Gives the key's slot, and the higher ones of its shard, to a new shard. False: it is the first slot of its shard.
   */
  async split(key: string): Promise<boolean> {
    const { node } = this.#up;
    const { map } = node.shards;
    const [shard, slot] = [this.shardOf(key), keySlot(bytesOf(key))];
    const leaving = map.slotsOf(shard).without(SlotSet.of(slot === 0 ? [] : [[0, slot - 1]]));
    if (map.refusalOfSplit(shard, leaving) !== undefined) return false;
    const request = node.topology?.change({ type: "requestSplit", shard, leaving, isPlanned: false });
    await this.#finish(Promise.resolve(request), "a split");
    const isDone = (): boolean => node.shards.map.shards.length > map.shards.length && node.isServing;
    if (!(await this.#until(isDone, 20_000, 0))) throw new Failure("answered", "a split does not end");
    // The metadata of the cluster learn of the new shard a moment later.
    await this.sleepUntil(this.nowMs + 300);
    return true;
  }

  /** Merges the key's shard with another one. False: there is only one. */
  async merge(key: string): Promise<boolean> {
    const { node } = this.#up;
    const own = this.shardOf(key);
    const other = node.shards.map.shards.findLast((shard) => shard !== own);
    if (other === undefined) return false;
    const [source, target] = own === 0 ? [other, own] : [own, other];
    await this.#finish(requestMerge(node, source, target), "a merge");
    const isDone = (): boolean => node.topology?.map?.endOf(source) !== undefined;
    if (!(await this.#until(isDone, 20_000, 0))) throw new Failure("answered", "a merge does not end");
    return true;
  }

  /**
   * Sends the commands in one piece, and returns their replies. A visitor gets all replies up to the end of its
   * connection. `waitMs`: how long the commands may wait on purpose; undefined is returned if they wait longer.
   */
  async send(client: SendStep["client"], lines: readonly Words[], waitMs = 0): Promise<readonly Reply[] | undefined> {
    const { plain, cluster, admin, sockets } = this.#up;
    const isVisitor = client.endsWith("visitor");
    let socket = sockets.get(client);
    if (socket === undefined || socket.destroyed) {
      socket = new MemorySocket();
      sockets.set(client, socket);
      const exhausted = client === "full-shop" ? (["keys", "bytes", "holds", "locks"] as const) : [];
      const user = client.endsWith("shop") ? new User("shop", { ...shopRights, exhausted }, "0".repeat(64)) : admin;
      (client === "cluster-visitor" ? cluster : plain).accept(socket, user);
    }
    const { replies } = socket.inbox;
    if (replies.length > 0) throw new Failure("answered", "a reply came without a request");
    const bytes = encode(isVisitor ? [...lines, ["QUIT"]] : lines);
    const cut = this.#random.below(bytes.length);
    for (const piece of [bytes.subarray(0, cut), bytes.subarray(cut)]) if (piece.length > 0) socket.push(piece);
    const open = socket;
    const isAnswered = (): boolean => open.destroyed || (!isVisitor && replies.length >= lines.length);
    if (!(await this.#until(isAnswered, replyMsMax + waitMs))) return undefined;
    return isVisitor || replies.length === lines.length ? replies.splice(0) : undefined;
  }

  /** Sends each command on a connection of its own, and resets these connections without waiting for a reply. */
  async sendAndLeave(lines: readonly Words[]): Promise<void> {
    const { plain, admin } = this.#up;
    for (const line of lines) {
      const socket = new MemorySocket();
      plain.accept(socket, admin);
      socket.once("data", () => socket.destroy());
      socket.push(encode([line]));
    }
    await this.#settle();
  }

  /** Moves the clock, and runs no timer. */
  pause(ms: number): void {
    this.#clock.nowMs += ms;
  }

  /** Lets time pass. More than a few seconds pass in one jump, as for a process that was paused. */
  async sleepUntil(untilMs: number): Promise<void> {
    const clock = this.#clock;
    clock.nowMs = Math.max(clock.nowMs, untilMs - 1_000);
    for (let timer = clock.next(); timer !== undefined && timer.atMs <= untilMs; timer = clock.next()) {
      await this.#advanceTo(timer.atMs);
    }
    clock.nowMs = Math.max(clock.nowMs, untilMs);
  }

  async #advanceTo(atMs: number): Promise<void> {
    const clock = this.#clock;
    clock.nowMs = Math.max(clock.nowMs, atMs);
    const due = [...clock.timers].filter((timer) => timer.atMs <= clock.nowMs);
    for (const timer of due) if (clock.timers.delete(timer)) timer.callback();
    await this.#settle();
  }

  async #finish(work: Promise<unknown>, what: string): Promise<void> {
    let isDone = false;
    work.then(
      () => (isDone = true),
      (error: unknown) => this.#options.thrown.push(error),
    );
    if (!(await this.#until(() => isDone, 20_000))) throw new Failure("answered", `${what} does not end`);
  }

  /** False: it has not happened in time. */
  async #until(isDone: () => boolean, withinMs: number, earlyMax = shortTimersMax): Promise<boolean> {
    const clock = this.#clock;
    const deadlineMs = clock.nowMs + withinMs;
    await this.#settle();
    for (let round = 0; !isDone(); round++) {
      // The oldest comes first, or a timer that sets itself again would keep the others from running.
      const early = round < earlyMax ? [...clock.timers].find(({ delayMs }) => delayMs <= shortTimerMs) : undefined;
      if (early === undefined) {
        const atMs = clock.next()?.atMs ?? Infinity;
        if (atMs > deadlineMs) return false;
        await this.#advanceTo(atMs);
      } else {
        clock.timers.delete(early);
        early.callback();
        await this.#settle();
      }
    }
    return true;
  }

  /** Begins to read the logs of new shards. */
  #followLogs(): void {
    const { onRecord } = this.#options;
    if (onRecord === undefined || this.#incarnation === undefined) return;
    const { node, followed } = this.#incarnation;
    for (const [shard, { isServing }] of node.openShards?.entries() ?? []) {
      if (!isServing || followed.has(shard)) continue;
      followed.add(shard);
      node.logOf(shard).log.read(lsn((this.#readUpTo.get(shard) ?? 0) + 1), (delivery) => {
        // The log of a split child begins with a gap.
        if (delivery.type === "gap") return;
        for (const [index, record] of delivery.records.entries()) onRecord(shard, lsn(delivery.first + index), record);
        this.#readUpTo.set(shard, delivery.first + delivery.records.length - 1);
      });
    }
  }

  /** Runs everything that needs no time. */
  async #settle(): Promise<void> {
    const clock = this.#clock;
    const { thrown } = this.#options;
    for (let round = 0; ; round++) {
      this.#followLogs();
      await new Promise(setImmediate);
      if (thrown.length > 0) throw thrown[0];
      if (clock.turns.length === 0) return;
      if (round > 10_000) throw new Failure("answered", "the node works without end");
      for (const turn of clock.turns.splice(0)) turn();
    }
  }
}
