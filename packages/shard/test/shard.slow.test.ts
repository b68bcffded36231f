/** A shard on a log to which several nodes write: its restarts, and what callers see of them. */
import { InvariantViolation, type Lsn, SeededRandom } from "@quipu/core";
import type { PeerMessage } from "@quipu/protocol";
import { slotCount, SlotSet } from "@quipu/routing";
import { type SimulatedDisk, storeOn } from "@quipu/simulator";
import { CounterMachine } from "@quipu/state";
import { loadMachine, type Manifest, retainedFilesOf, StateStore, type StoreSettings } from "@quipu/store";
import { describe, expect, test } from "vitest";
import { type HandlerRequest, Shard, type ShardOptions, type ShardLink } from "../src/mod.ts";
import { text } from "../src/testing/busy-machine.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { ClusterLog, CommonLog } from "./cluster-log.ts";
import { failWrites, newDisk } from "./disks.ts";

const dayMs = 24 * 3_600_000;

type Handler = (from: never, message: never) => void;

/** The links of all shards; messages arrive in the next microtask. */
class Links {
  readonly #handlers: Map<number, Map<PeerMessage["type"], Handler>> = new Map();
  passes: (from: number, to: number) => boolean = () => true;

  of(member: number): ShardLink {
    const handlers = new Map<PeerMessage["type"], Handler>();
    this.#handlers.set(member, handlers);
    return {
      member: member as ShardLink["member"],
      peers: () => [...this.#handlers.keys()].filter((other) => other !== member) as ShardLink["member"][],
      near: () => [...this.#handlers.keys()].filter((other) => other !== member) as ShardLink["member"][],
      send: (to, message) => {
        if (!this.passes(member, to)) return;
        queueMicrotask(() => this.#handlers.get(to)?.get(message.type)?.(member as never, message as never));
      },
      handle: (type, handler) => void handlers.set(type, handler as Handler),
    };
  }
}

class World {
  readonly clock = new ManualClock();
  readonly common = new CommonLog();
  readonly links = new Links();

  async settle(ms = 50): Promise<void> {
    for (let passedMs = 0; passedMs < ms; passedMs += 10) {
      await this.clock.settle();
      this.clock.advance(10);
    }
    await this.clock.settle();
  }

  node(member: number, options: Partial<ShardOptions> = {}, settings: Partial<StoreSettings> = {}): Node {
    return new Node(this, member, options, newDisk(member), settings);
  }
}

class Node {
  readonly world: World;
  readonly log: ClusterLog;
  readonly disk: SimulatedDisk;
  readonly store: StateStore;
  readonly member: number;
  readonly shard: Shard;
  readonly fatal: unknown[] = [];
  readonly warnings: string[] = [];
  readonly recoveredAt: number[] = [];
  incarnation = 0;
  readonly outcome: { started?: boolean; error?: unknown } = {};

  constructor(
    world: World,
    member: number,
    options: Partial<ShardOptions>,
    disk: SimulatedDisk,
    settings: Partial<StoreSettings>,
  ) {
    this.world = world;
    this.member = member;
    this.log = new ClusterLog(world.common);
    this.disk = disk;
    this.store = new StateStore(disk, { settings });
    this.shard = new Shard({
      shard: 0,
      log: this.log,
      store: this.store,
      clock: world.clock,
      random: new SeededRandom(member),
      link: world.links.of(member),
      nextIdentity: () => Promise.resolve({ node: member, incarnation: ++this.incarnation }),
      checkpoints: { intervalMs: 1_000_000 },
      snapshots: { chunkBytes: 50, chunkTimeoutMs: 100, peerTimeoutMs: 500 },
      recovered: () => this.recoveredAt.push(this.shard.machine.appliedLsn),
      onFatal: (error) => this.fatal.push(error),
      onGivenUp: ({ message }) => this.warnings.push(message),
      ...options,
    });
  }

  async start(): Promise<this> {
    this.shard.start().then(
      () => (this.outcome.started = true),
      (error: unknown) => (this.outcome.error = error),
    );
    await this.world.settle();
    return this;
  }

  /** Starts another process on a copy of the disk. This one must have stopped. */
  restart(): Promise<Node> {
    this.log.connected = false;
    const node = new Node(this.world, this.member, {}, this.disk.clone(), {});
    node.incarnation = this.incarnation;
    return node.start();
  }

  /** Flips a bit where a state file has this text. */
  flip(content: string): void {
    const offsetIn = (path: string): number => Buffer.from(this.disk.bytes(path)).indexOf(content);
    const path = this.disk.paths().find((each) => offsetIn(each) >= 0) as string;
    this.disk.flipBit(path, 8 * offsetIn(path));
  }

  async add(key: string, caller: RecordingCaller = new RecordingCaller(), tag = 1): Promise<RecordingCaller> {
    this.shard.handler.submit(caller, tag, {
      type: "add",
      database: 0,
      bytes: text(key),
      start: 0,
      end: key.length,
      delta: 1,
    });
    await this.world.settle(20);
    return caller;
  }

  /** Adds 1 to a key under an idempotency key that is kept for a week. Resolves to the replies so far. */
  async addOnce(id: string, key: string = "n"): Promise<readonly string[]> {
    const caller = new RecordingCaller();
    const add = { type: "add", database: 0, key: text(key), delta: 1 } as const;
    const command = { type: "once", id: text(id), retentionMs: 7 * dayMs, bornAtMs: null, command: add } as const;
    this.shard.handler.submit(caller, 1, { type: "write", command });
    await this.world.settle(20);
    return caller.replies;
  }

  /** Writes a checkpoint, and flips a bit in the first block of its first file of a kind. Resolves to the report. */
  async damage(kind: "files" | "retained"): Promise<string> {
    await this.shard.checkpoint();
    const manifest = (await this.store.manifest(0)) as Manifest;
    const path = `store/${manifest[kind][0]?.name}`;
    this.disk.flipBit(path, 8 * 20);
    return `${path} is damaged at offset 0`;
  }

  /** Checks that a start after a power cut would find a state without damage. */
  async expectSoundStore(): Promise<void> {
    const store = storeOn(this.disk.clone().crash("none"));
    const { retained } = (await loadMachine(store, 0, new CounterMachine())) as Manifest;
    for (const file of retained) await store.verify(file);
    expect(this.fatal).toEqual([]);
  }
}

/** Two nodes. The second no longer receives the log, and everything since then is trimmed. */
async function oneBehind(options: Partial<ShardOptions> = {}): Promise<{ world: World; one: Node; two: Node }> {
  const world = new World();
  const one = await world.node(1).start();
  const two = await world.node(2, options).start();
  two.log.connected = false;
  for (let i = 0; i < 20; i++) await one.add(`key ${i % 7}`);
  const trimmed = one.shard.machine.appliedLsn;
  for (let i = 0; i < 5; i++) await one.add(`key ${i}`);
  two.log.start = trimmed;
  return { world, one, two };
}

describe("restarts of a shard", () => {
  test("after a gap, the shard restarts from a snapshot with a higher incarnation", async () => {
    const { world, one, two } = await oneBehind();
    const before = two.shard.status;
    two.log.connected = true;
    two.log.deliver();
    expect(two.shard.status.phase).toBe("fetching");
    await world.settle(3_000);
    const { status } = two.shard;
    expect(status).toMatchObject({ phase: "serving", incarnations: 2, snapshotsInstalled: 1, snapshotsRejected: 0 });
    expect(status.identity?.incarnation).toBe((before.identity?.incarnation ?? 0) + 1);
    expect(two.recoveredAt).toHaveLength(2);
    expect((await two.add("key 1")).replies).toEqual(["1:5"]);
    expect(two.shard.machine.stateHash()).toBe(one.shard.machine.stateHash());
    expect([...one.fatal, ...two.fatal]).toEqual([]);
  });

  test("callers keep their handler: they get errors in order while there is no replica, and are served afterwards", async () => {
    const { world, two } = await oneBehind();
    const caller = new RecordingCaller();
    world.links.passes = () => false;
    const { handler } = two.shard;
    handler.submit(caller, 1, { type: "add", database: 0, bytes: text("a"), start: 0, end: 1, delta: 1 });
    await world.clock.settle(); // Appended, and lost.
    handler.submit(caller, 2, { type: "add", database: 0, bytes: text("a"), start: 0, end: 1, delta: 1 });
    two.log.connected = true;
    two.log.deliver();
    handler.submit(caller, 3, { type: "localReply" });
    await two.add("a", caller, 4);
    expect(two.shard.status.phase).toBe("fetching");
    expect(handler.overloaded).toBe(true);
    expect(handler.readableNow()).toBeUndefined();
    handler.submit(caller, 5, { type: "read", operation: { type: "get", database: 0, key: text("a") } });
    handler.submit(caller, 6, {
      type: "readAfter",
      position: two.shard.machine.appliedLsn,
      operation: { type: "get", database: 0, key: text("a") },
    });
    await world.settle();
    expect(caller.replies).toEqual([
      "1:!INDOUBT/unknown",
      "2:!OVERLOADED/definite",
      "3:localReply",
      "4:!OVERLOADED/definite",
      "5:!OVERLOADED/definite",
      "6:!OVERLOADED/definite",
    ]);
    world.links.passes = () => true;
    await world.settle(3_000);
    expect((await two.add("b")).replies).toEqual(["1:1"]);
    // Lost, because it was appended only with the old incarnation.
    expect((await two.add("a")).replies).toEqual(["1:1"]);
  });

  test("a request for a snapshot that the state already satisfies is ignored", async () => {
    const { one } = await oneBehind();
    one.log.needSnapshot(2, 3);
    await one.world.settle(500);
    expect(one.shard.status).toMatchObject({ phase: "serving", incarnations: 1 });
  });

  test("if the engine needs a snapshot, the shard restarts, also during its start", async () => {
    const { world, two } = await oneBehind();
    two.log.needSnapshot(1, two.log.start);
    two.log.needSnapshot(1, two.log.start);
    two.log.connected = true;
    await world.settle(3_000);
    expect(two.shard.status).toMatchObject({ phase: "serving", incarnations: 2, snapshotsInstalled: 1 });
    const three = world.node(3);
    three.log.start = two.log.start;
    three.log.connected = false;
    await three.start();
    three.log.needSnapshot(2, three.log.start);
    three.log.connected = true;
    await world.settle(3_000);
    expect(three.shard.status).toMatchObject({ phase: "serving", incarnations: 2, snapshotsInstalled: 1 });
    expect(three.outcome).toEqual({ started: true });
  });

  test("the log after a snapshot that is being fetched is kept until the requests end", async () => {
    const { world, one, two } = await oneBehind();
    let frames = 0;
    world.links.passes = () => ++frames < 4;
    two.log.connected = true;
    two.log.deliver();
    await world.settle(2_000);
    expect(two.shard.status.phase).toBe("fetching");
    const held = one.shard.machine.appliedLsn;
    const trimAgain = async (): Promise<number> => {
      await one.add("key 1");
      const written = one.shard.checkpoint();
      await world.settle();
      await written;
      return Math.max(...one.log.trims);
    };
    for (let i = 0; i < 3; i++) expect(await trimAgain()).toBeLessThanOrEqual(held);
    await two.shard.stop();
    await world.settle(60_000);
    expect(await trimAgain()).toBe(one.shard.machine.appliedLsn);
  });

  test("can be stopped in every phase", async () => {
    for (const phase of ["loading", "replaying", "serving", "fetching"] as const) {
      const { world, two } = await oneBehind();
      let node = two;
      if (phase === "fetching") {
        world.links.passes = () => false;
        two.log.connected = true;
        two.log.deliver();
        await world.settle();
      } else if (phase !== "serving") {
        node = world.node(3);
        node.log.connected = false;
        if (phase === "loading") node.shard.start().catch((error: unknown) => (node.outcome.error = error));
        else await node.start();
      }
      expect(node.shard.status.phase).toBe(phase);
      let isStopped = false;
      void node.shard.stop().then(() => (isStopped = true));
      await world.settle(6_000);
      expect(isStopped).toBe(true);
      expect(node.shard.status.phase).toBe("stopped");
      if (node !== two) expect(node.outcome.error).toMatchObject({ code: "SHUTTING_DOWN" });
      expect(node.fatal).toEqual([]);
      expect((await node.add("late")).replies[0]).toMatch(/^1:!(SHUTTING_DOWN|OVERLOADED).definite$/);
    }
  });

  test("a split child that is not stored blocks the checkpoint of its parent, also when the node stops", async () => {
    const world = new World();
    const one = await world.node(1).start();
    await one.add("a");
    await one.shard.checkpoint();
    const before = one.shard.machine.appliedLsn;
    const [leaving, staying] = [SlotSet.of([[0, 99]]), SlotSet.of([[100, slotCount - 1]])];
    const split = { type: "split", child: 1, epoch: 2, base: 2 ** 36, leaving, staying } as const;
    one.shard.handler.submit(new RecordingCaller(), 1, { type: "write", command: split });
    await world.settle();
    expect([one.shard.machine.epoch, one.shard.machine.isSplitting]).toEqual([2, false]);
    void one.shard.stop();
    await world.settle(1_000);
    expect(one.shard.status.phase).toBe("stopped");
    expect((await storeOn(one.disk).manifest(0))?.position).toBe(before);
    expect(one.fatal).toEqual([]);
  });

  test("if the disk is full while a snapshot is installed, the shard waits for space", async () => {
    const { world, two } = await oneBehind();
    failWrites(two.disk, "ENOSPC");
    two.log.connected = true;
    two.log.deliver();
    await world.settle(3_000);
    expect(two.shard.status.phase).toBe("fetching");
    two.disk.fault = undefined;
    await world.settle(3_000);
    expect(two.shard.status).toMatchObject({ phase: "serving", snapshotsInstalled: 1 });
    expect(two.fatal).toEqual([]);
  });

  test("a broken invariant in a replica stops the shard permanently", async () => {
    const world = new World();
    const one = await world.node(1).start();
    one.log.deliver = () => undefined;
    const caller = await one.add("a");
    world.common.entries.length = 0;
    // The log goes back: applied records are missing.
    Reflect.deleteProperty(one.log, "deliver");
    const [reader] = (one.log as unknown as { readers: readonly { from: number }[] }).readers;
    (reader as { from: number }).from = 1;
    world.common.push(Uint8Array.of(1, 2, 3));
    await world.settle();
    expect(one.fatal).toHaveLength(1);
    expect(one.fatal[0]).toBeInstanceOf(InvariantViolation);
    expect(one.shard.status.phase).toBe("stopped");
    expect(caller.replies).toEqual(["1:!INDOUBT/unknown"]);
  });
});

describe("old retries on a disk that hangs", () => {
  const once = (id: string): HandlerRequest<Lsn> => {
    const command = { type: "add", database: 0, key: text("n"), delta: 1 } as const;
    return { type: "write", command: { type: "once", id: text(id), retentionMs: dayMs, bornAtMs: null, command } };
  };
  const get = { type: "readInOrder", operation: { type: "get", database: 0, key: text("n") } } as const;

  function pipeline(node: Node, ...requests: readonly HandlerRequest<Lsn>[]): readonly string[] {
    const caller = new RecordingCaller();
    for (const [tag, request] of requests.entries()) node.shard.handler.submit(caller, tag, request);
    return caller.replies;
  }

  /** Writes a checkpoint, and lets the lookups in its files hang until the returned function is called. */
  async function hang(node: Node): Promise<() => void> {
    await node.shard.checkpoint();
    let release = (): void => undefined;
    const released = new Promise<void>((resolve) => (release = resolve));
    for (const file of retainedFilesOf(node.shard.machine)) {
      const find = file.find.bind(file);
      file.find = (key) => released.then(() => find(key));
      file.findNow = () => expect.unreachable("a read on the event loop");
    }
    return release;
  }

  test.each([1, 30])("pause only that replica, which then applies the %i later records in order", async (later) => {
    const world = new World();
    const [one, two] = [await world.node(1).start(), await world.node(2).start()];
    for (const id of ["a", "b"]) await one.addOnce(id);
    const release = await hang(two);
    const replies = pipeline(two, once("a"), once("c"), get, once("b"));
    await world.settle();
    for (let count = 1; count <= later; count++) expect((await one.add("other")).replies).toEqual([`1:${count}`]);
    expect(replies).toEqual([]);
    release();
    await world.settle();
    expect(replies).toEqual(["0:1", "1:3", "2:3", "3:2"]);
    expect((await two.add("other")).replies).toEqual([`1:${later + 1}`]);
    expect(two.shard.machine.stateHash()).toBe(one.shard.machine.stateHash());
  });

  test("a read of an ended hold waits alone, and is refused in the end; another node answers it", async () => {
    const world = new World();
    const [one, two] = [await world.node(1).start(), await world.node(2).start()];
    const [name, amounts] = [{ database: 0, key: text("h") }, [{ key: text("n"), delta: 1 }]];
    const terms = { lifetimeMs: 10, owner: null, upTo: false, spread: null };
    pipeline(one, { type: "write", command: { type: "hold", ...name, ...terms, amounts } });
    await world.settle(2_000);
    const release = await hang(two);
    const info = { type: "read", operation: { type: "holdInfo", ...name } } as const;
    const late = pipeline(two, info);
    await world.settle(4_000);
    const inTime = pipeline(two, info);
    expect((await two.add("other")).replies).toEqual(["1:1"]);
    await world.settle(1_100);
    expect([late, inTime]).toEqual([["0:!OVERLOADED/definite"], []]);
    const elsewhere = pipeline(one, info);
    release();
    await world.settle();
    expect(inTime).toEqual([expect.stringContaining('"expired"')]);
    expect(elsewhere).toEqual(inTime);
  });

  test("the check for damage keeps the order of a pipeline, and refuses only the retry", async () => {
    const world = new World();
    const one = await world.node(1).start();
    await one.addOnce("a");
    await one.damage("retained");
    world.clock.advance(dayMs);
    await world.settle(1_000);
    const release = await hang(one);
    const replies = pipeline(one, once("b"), get, once("a"), { type: "localReply" }, once("c"), get);
    await world.settle();
    expect(replies).toEqual([]);
    release();
    await world.settle();
    expect(replies).toEqual(["0:2", "1:2", "2:!OVERLOADED/definite", "3:localReply", "4:3", "5:3"]);
  });
});

describe("damage to the store of a running shard", () => {
  async function pair(): Promise<{ world: World; one: Node; two: Node }> {
    const world = new World();
    const options = { checkpoints: { intervalMs: 1_000 } };
    const [one, two] = [await world.node(1, options).start(), await world.node(2, options).start()];
    for (const id of ["a", "b"]) await one.addOnce(id);
    return { world, one, two };
  }

  test.each(["the same file", "other files"])(
    "a retry that finds a damaged block is not counted again, and a peer with %s repairs it",
    async (has) => {
      const { world, one, two } = await pair();
      const report = await two.damage("retained");
      if (has === "the same file") await one.shard.checkpoint();
      await one.addOnce("c");
      world.links.passes = () => false;
      expect(await one.addOnce("a")).toEqual(["1:1"]);
      expect(two.shard.failure?.message).toContain(report);
      world.links.passes = () => true;
      await world.settle(3_000);
      expect(two.shard.status).toMatchObject({ phase: "serving", snapshotsInstalled: 1 });
      expect([await two.addOnce("a"), await two.addOnce("d")]).toEqual([["1:1"], ["1:4"]]);
      expect(two.shard.machine.stateHash()).toBe(one.shard.machine.stateHash());
      await two.expectSoundStore();
    },
  );

  test("a damaged block that nobody asks for is found by the scrub, and repaired from a peer", async () => {
    const { world, two } = await pair();
    const report = await two.damage("retained");
    world.clock.advance(dayMs);
    await world.settle(3_000);
    expect(two.warnings).toEqual([expect.stringContaining(report)]);
    expect(two.shard.status).toMatchObject({ phase: "serving", incarnations: 1, applyFailures: 0 });
    expect(await two.addOnce("a")).toEqual(["1:1"]);
    await two.expectSoundStore();
  });

  test("a replica serves while its peer is away, and then repairs its file from other files", async () => {
    const { world, one, two } = await pair();
    await two.damage("retained");
    await one.addOnce("c");
    world.links.passes = () => false;
    world.clock.advance(dayMs);
    await world.settle(2_000);
    expect([await two.addOnce("a"), await two.addOnce("d")]).toEqual([["1:!OVERLOADED/definite"], ["1:4"]]);
    world.links.passes = () => true;
    await world.settle(3_000);
    expect([await two.addOnce("a"), await two.addOnce("c")]).toEqual([["1:1"], ["1:3"]]);
    expect(two.shard.status).toMatchObject({ phase: "serving", incarnations: 1 });
    expect(two.shard.machine.retained.dropped).toBe(0);
    await two.expectSoundStore();
  });

  test("replicas that have all lost the same entries go on serving, and send each other no snapshot", async () => {
    const { world, one, two } = await pair();
    for (const node of [one, two]) await node.damage("retained");
    world.clock.advance(dayMs);
    await world.settle(3_000);
    expect([await one.addOnce("c"), await two.addOnce("d")]).toEqual([["1:3"], ["1:4"]]);
    expect(one.shard.status.chunksSent + two.shard.status.chunksSent).toBe(0);
  });

  /** Three replicas with the idempotency keys "0" to "59", and a counter for each. Each has divided them among files differently. */
  async function trio(): Promise<{ world: World; nodes: readonly Node[] }> {
    const world = new World();
    const nodes = [1, 2, 3].map((member) =>
      world.node(member, {}, { blockBytes: 100 + 20 * member, compactionWidth: 9 }),
    );
    for (const node of nodes) await node.start();
    for (let id = 0; id < 60; id++) {
      await nodes[0]?.addOnce(`id-${id}-`, `key-${id}-`);
      if (id % 20 === 9) await nodes[(id - 9) / 20]?.shard.checkpoint();
    }
    for (const node of nodes) await node.shard.checkpoint();
    return { world, nodes };
  }

  async function expectRepaired(nodes: readonly Node[]): Promise<void> {
    for (const node of nodes) {
      expect(node.shard.status.phase).toBe("serving");
      for (let id = 0; id < 60; id++) expect(await node.addOnce(`id-${id}-`, `key-${id}-`)).toEqual(["1:1"]);
      expect([node.shard.damage, node.store.scrubStatus.damagedFiles]).toEqual([undefined, 0]);
      await node.expectSoundStore();
    }
    expect(new Set(nodes.map(({ shard }) => shard.machine.stateHash())).size).toBe(1);
  }

  const places = [3, 35, 55];

  test("replicas that are all damaged in different places repair each other while they serve", async () => {
    const { world, nodes } = await trio();
    nodes.forEach((node, at) => node.flip(`id-${places[at]}-`));
    world.clock.advance(60_000);
    await world.settle(3_000);
    for (const { shard, store } of nodes)
      expect([shard.status.incarnations, store.scrubber.filesRepaired]).toEqual([1, 1]);
    await expectRepaired(nodes);
  });

  test("replicas that retries have stopped one after another repair each other", async () => {
    const { world, nodes } = await trio();
    nodes.forEach((node, at) => node.flip(`id-${places[at]}-`));
    world.links.passes = () => false;
    for (const place of places) await nodes[2]?.addOnce(`id-${place}-`, `key-${place}-`);
    expect(nodes.map(({ shard }) => shard.status.phase)).toEqual(["failed", "failed", "failed"]);
    world.links.passes = () => true;
    await world.settle(5_000);
    await expectRepaired(nodes);
  });

  test("replicas that all start with damaged counters in different places wait for each other, and repair them", async () => {
    const { world, nodes } = await trio();
    for (const node of nodes) await node.shard.abandon();
    nodes.forEach((node, at) => node.flip(`key-${places[at]}-`));
    const first = await (nodes[0] as Node).restart();
    await world.settle(2_000);
    expect(first.shard.status.phase).toBe("fetching");
    expect(first.warnings.at(-1)).toMatch(/is damaged at offset.*start the nodes that are down/);
    expect(first.store.scrubStatus.damagedFiles).toBe(1);
    const all = [first, await (nodes[1] as Node).restart(), await (nodes[2] as Node).restart()];
    await world.settle(5_000);
    await expectRepaired(all);
  });

  test("the only copy builds a damaged index again at its start", async () => {
    const before = await new World().node(1).start();
    await before.addOnce("a");
    await before.shard.stop();
    const [file] = ((await before.store.manifest(0)) as Manifest).retained;
    before.disk.flipBit(`store/${file?.name}`, 8 * ((file?.index?.offset ?? 0) + 20));
    const one = await before.restart();
    await one.world.settle(500);
    expect([await one.addOnce("a"), await one.addOnce("b")]).toEqual([["1:1"], ["1:2"]]);
    await one.expectSoundStore();
  });

  test("a damaged manifest is written again, also if the shard is idle", async () => {
    const { world, two } = await pair();
    await world.settle(2_000);
    two.disk.flipBit("store/shard-0", 100);
    world.clock.advance(60_000);
    await world.settle(100);
    expect(two.warnings).toEqual([expect.stringContaining("store/shard-0 is damaged")]);
    await two.expectSoundStore();
  });

  test("the only copy reports a damaged block, goes on counting, refuses its retries, and is sound when they have ended", async () => {
    const world = new World();
    const one = await world.node(1).start();
    await one.addOnce("a");
    const report = await one.damage("retained");
    world.clock.advance(dayMs);
    await world.settle(1_000);
    expect(one.warnings[0]).toContain(report);
    expect(await one.addOnce("b")).toEqual(["1:2"]);
    expect(await one.addOnce("a")).toEqual(["1:!OVERLOADED/definite"]);
    const untilMs = Date.parse(/until (\S+),/.exec(one.shard.damage ?? "")?.[1] ?? "");
    expect((untilMs - world.clock.wallMs()) / dayMs).toBeCloseTo(6);
    world.clock.advance(6 * dayMs);
    await world.settle(100);
    await one.shard.checkpoint();
    await world.settle(1_500);
    expect(one.shard.damage).toBeUndefined();
    await one.expectSoundStore();
  });

  test("a retry that needs a damaged block right after a start is refused, and does not stop the only copy", async () => {
    const world = new World();
    const before = await world.node(1).start();
    await before.addOnce("a");
    const report = await before.damage("retained");
    // The scrub waits until this record is in a checkpoint.
    await before.add("key");
    const one = await before.restart();
    expect([await one.addOnce("a"), await one.addOnce("b")]).toEqual([["1:!OVERLOADED/definite"], ["1:2"]]);
    expect(one.shard.damage).toContain(report);
    expect(one.shard.status).toMatchObject({ phase: "serving", applyFailures: 0 });
  });

  test("the only voter keeps its state despite a damaged block, because a learner may have none", async () => {
    const { world, one } = await pair();
    const both = one.log.configuration();
    one.log.configuration = () => ({ ...both, voters: both.voters.slice(0, 1), learners: both.voters.slice(1) });
    world.links.passes = () => false;
    const report = await one.damage("retained");
    world.clock.advance(dayMs);
    await world.settle(3_000);
    expect(one.warnings[0]).toContain(report);
    expect(await one.addOnce("c")).toEqual(["1:3"]);
  });

  test("a damaged file of counters is written again from memory, without a restart", async () => {
    const { world, two } = await pair();
    const report = await two.damage("files");
    world.clock.advance(dayMs);
    await world.settle(3_000);
    expect(two.warnings).toEqual([expect.stringContaining(report)]);
    expect(two.shard.status).toMatchObject({ phase: "serving", incarnations: 1 });
    await two.expectSoundStore();
  });

  test("a damaged file of counters at the only source does not keep another replica from catching up", async () => {
    const { world, one, two } = await oneBehind();
    await one.damage("files");
    await one.add("key 1");
    two.log.connected = true;
    two.log.deliver();
    await world.settle(5_000);
    expect(two.shard.status).toMatchObject({ phase: "serving", snapshotsInstalled: 1 });
    expect(two.shard.machine.stateHash()).toBe(one.shard.machine.stateHash());
    await one.expectSoundStore();
  });
});

describe("after a snapshot", () => {
  test("no record is skipped", async () => {
    const { world, one, two } = await oneBehind();
    two.log.connected = true;
    world.links.passes = (from, to) => !(from === 1 && to === 2) || world.common.entries.length > 0;
    two.log.deliver();
    await world.settle(400);
    await one.add("key 1");
    await world.settle(3_000);
    await one.add("key 1");
    await world.settle(500);
    expect(two.shard.machine.stateHash()).toBe(one.shard.machine.stateHash());
  });
});
