/**
 * A cluster of real nodes in memory, with simulated disks and stores, one simulated clock, and a network that tests can
 * disconnect.
 */
import { ClusterNode, type ClusterNodeOptions } from "@quipu/cluster";
import { type Network, SeededRandom } from "@quipu/core";
import { ManualClock, RecordingCaller } from "@quipu/shard/testing";
import type { StateStore } from "@quipu/store";
import { SimulatedDisk } from "../disk.ts";
import { storeOn } from "../state-store.ts";
import { type FrameFilter, HeldFrames } from "./held-frames.ts";

/** Completes each I/O operation in a microtask, so that none completes within the call. */
const complete = (action: () => void): void => queueMicrotask(action);

const networkMs = 1;

/** Small files, because a simulated disk fills them with zeroes in memory. */
const wal = { segmentBytes: 256 * 1024, frameBytesMax: 64 * 1024, groupsMax: 8 };
/** Raft's size limits, chosen to fit into the small frames of `wal`. */
const raft = { appendBytesMax: 32 * 1024, persistBytesMax: 32 * 1024, core: { messageBytesMax: 32 * 1024 } };

export class TestHost {
  readonly number: number;
  disk: SimulatedDisk;
  node: ClusterNode | undefined;
  member = 0;
  onFrame: ((from: number, frame: Uint8Array) => void) | undefined;
  /** Incarnation of the process that listens, or listened last. */
  incarnation: object | undefined;
  /** True if the host neither receives nor sends anything. */
  isCut = false;
  onDown: ((member: number) => void) | undefined;
  readonly fatal: unknown[] = [];

  /** Decides when the operations of the disk complete. Tests replace it to make the disk slow. */
  complete: (action: () => void) => void = complete;

  constructor(number: number) {
    this.number = number;
    this.disk = new SimulatedDisk({ random: new SeededRandom(number), complete: (action) => this.complete(action) });
  }

  get store(): StateStore {
    return storeOn(this.disk);
  }

  get up(): ClusterNode {
    if (this.node === undefined) throw new Error(`node ${this.number} is down`);
    return this.node;
  }

  wipe(): void {
    this.disk = new SimulatedDisk({
      random: new SeededRandom(this.number + 100),
      complete: (action) => this.complete(action),
    });
  }
}

export class TestCluster {
  readonly clock: ManualClock = new ManualClock();
  readonly hosts: readonly TestHost[];
  readonly #initialMembers: readonly number[];
  readonly #options: Partial<ClusterNodeOptions>;
  /** Called for each frame; returns false to lose it. */
  passes: (from: number, to: number, frame: Uint8Array) => boolean = () => true;
  /** Start nodes without a network, like a server without a list of others. */
  isAlone = false;
  readonly #heldFrames: HeldFrames[] = [];
  /** The hosts by the member as which they listen. A test may start a copy of a node. */
  readonly #listeners = new Map<number, readonly TestHost[]>();
  #seed = 1;

  constructor(hosts: number, options: Partial<ClusterNodeOptions> = {}, initialMembers: number = hosts) {
    this.hosts = Array.from({ length: hosts }, (_, i) => new TestHost(i + 1));
    this.#initialMembers = Array.from({ length: initialMembers }, (_, i) => i + 1);
    this.#options = options;
  }

  host(number: number): TestHost {
    return this.hosts[number - 1] as TestHost;
  }

  /** Starts a node; it serves some time later, if the cluster has a quorum. */
  start(
    number: number,
    joins = false,
    options: Partial<ClusterNodeOptions> = {},
    create = (all: ClusterNodeOptions): ClusterNode => new ClusterNode(all),
  ): Promise<void> {
    const host = this.host(number);
    const node = create({
      disk: host.disk,
      store: host.store,
      ...(this.isAlone ? {} : { network: this.network(host) }),
      clock: this.clock,
      random: new SeededRandom(this.#seed++),
      cluster: 7,
      node: number,
      bootstrap: joins ? { type: "join" } : { type: "create", initialMembers: this.#initialMembers },
      onFatal: (error) => host.fatal.push(error),
      ...this.#options,
      ...options,
      settings: {
        wal,
        ...this.#options.settings,
        ...options.settings,
        raft: {
          ...raft,
          ...this.#options.settings?.raft,
          ...options.settings?.raft,
          // Tests override only single settings of the core; the others match the small frames.
          core: { ...raft.core, ...this.#options.settings?.raft?.core, ...options.settings?.raft?.core },
        },
      },
    } as ClusterNodeOptions);
    host.node = node;
    const started = node.start();
    started.catch(() => undefined);
    return started;
  }

  /** Switches the power off: unsynced data is lost. */
  crash(number: number): void {
    const host = this.host(number);
    host.disk = host.disk.crash("none");
    host.onFrame = undefined;
    host.node = undefined;
  }

  /** Holds the frames that match, including those in flight, until they are released or dropped. */
  holdFrames(filter: FrameFilter): HeldFrames {
    const held = new HeldFrames(filter);
    this.#heldFrames.push(held);
    return held;
  }

  /** Tells the nodes `to` that the port of a node refuses connections. */
  reportDown(number: number, to: readonly number[]): void {
    for (const other of to) this.host(other).onDown?.(this.host(number).member);
  }

  async stop(number: number): Promise<void> {
    const host = this.host(number);
    await this.result(host.up.stop());
    host.disk = host.disk.clone();
    host.onFrame = undefined;
    host.node = undefined;
  }

  async startAll(): Promise<void> {
    for (const { number } of this.hosts) void this.start(number);
    await this.until(() => this.hosts.every(({ node }) => node?.isServing === true));
  }

  async run(ms: number): Promise<void> {
    for (let passedMs = 0; passedMs < ms; passedMs += 5) {
      this.clock.advance(5);
      await this.clock.settle();
    }
  }

  async until(holds: () => boolean, withinMs = 60_000): Promise<void> {
    for (let passedMs = 0; !holds(); passedMs += 10) {
      if (passedMs >= withinMs) throw new Error(`not within ${withinMs} ms`);
      await this.run(10);
    }
  }

  /** Runs the cluster until the promise has settled, and settles like it. */
  async result<Result>(promise: Promise<Result> | undefined): Promise<Result | undefined> {
    let isSettled = false;
    void promise?.finally(() => (isSettled = true)).catch(() => undefined);
    await this.until(() => isSettled);
    return await promise;
  }

  /** Adds to a key through a node, and waits for the reply. */
  async add(number: number, key: string, delta = 1): Promise<string> {
    const caller = new RecordingCaller();
    const bytes = new TextEncoder().encode(key);
    this.host(number).up.handler.submit(caller, 1, {
      type: "add",
      database: 0,
      bytes,
      start: 0,
      end: bytes.length,
      delta,
    });
    await this.until(() => caller.replies.length > 0);
    return caller.replies[0] as string;
  }

  read(number: number, key: string): Promise<string> {
    return this.#read(number, key, "read");
  }

  /** Reads a key as if the read were pipelined after a command of the same connection. */
  readInOrder(number: number, key: string): Promise<string> {
    return this.#read(number, key, "readInOrder");
  }

  async #read(number: number, key: string, type: "read" | "readInOrder"): Promise<string> {
    const caller = new RecordingCaller();
    this.host(number).up.handler.submit(caller, 1, {
      type,
      operation: { type: "get", database: 0, key: new TextEncoder().encode(key) },
    });
    await this.until(() => caller.replies.length > 0);
    return caller.replies[0] as string;
  }

  /** The state hash of each running node, once all are at the same position. */
  async hashes(): Promise<readonly string[]> {
    const up = this.hosts.filter(({ node }) => node?.isServing === true).map((host) => host.up);
    await this.until(() => new Set(up.map(({ machine }) => machine.appliedLsn)).size === 1);
    return up.map(({ machine }) => machine.stateHash());
  }

  get leader(): number {
    const leads = ({ node }: TestHost): boolean => node?.logGroup?.inspect().role === "leader";
    return this.hosts.find((host) => !host.isCut && leads(host))?.number ?? 0;
  }

  /** Returns the running host that listens as this member. */
  protected listener(member: number): TestHost | undefined {
    return this.#listeners.get(member)?.find((host) => host.member === member && host.onFrame !== undefined);
  }

  protected network(host: TestHost): Network {
    const incarnation = {};
    return {
      listen: (member, onFrame, onDown) => {
        host.onDown = onDown;
        host.member = member;
        host.onFrame = onFrame;
        host.incarnation = incarnation;
        this.#listeners.set(
          member,
          this.hosts.filter((each) => each.member === member),
        );
      },
      peers: () =>
        this.hosts
          .filter((other) => other !== host && other.onFrame !== undefined)
          .map(({ member }) => member)
          .sort((left, right) => left - right),
      send: (to, frame) => {
        // A process without power sends nothing, although its timers continue to run in the test.
        if (host.incarnation !== incarnation || host.isCut || host.onFrame === undefined) return;
        const from = host.member;
        const copy = frame.slice();
        const travel = (): void => void this.clock.setTimer(networkMs, arrive);
        const arrive = (): void => {
          const other = this.listener(to);
          if (other === undefined || other.isCut || !this.passes(host.number, other.number, copy)) return;
          if (!this.#heldFrames.some((held) => held.take(copy, travel))) other.onFrame?.(from, copy);
        };
        travel();
      },
    };
  }
}
