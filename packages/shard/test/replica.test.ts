import { InvariantViolation, lsn } from "@quipu/core";
import { slotCount, SlotSet } from "@quipu/routing";
import { type Command, CounterMachine, featureLevelMax, RecordBuilder } from "@quipu/state";
import { describe, expect, test } from "vitest";
import { Replica, type ReplicaOptions } from "../src/mod.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { get, text, world } from "./replica-world.ts";
import { ScriptedLog } from "./scripted-log.ts";

describe("order of replies", () => {
  test("a pipeline of additions, reads and local replies is answered in order", async () => {
    const { replica, clock, add } = await world();
    const caller = new RecordingCaller();
    add(caller, 1, "a");
    replica.submit(caller, 2, { type: "readInOrder", operation: get("a") });
    replica.submit(caller, 3, { type: "localReply" });
    add(caller, 4, "a");
    replica.submit(caller, 5, { type: "readInOrder", operation: get("a") });
    await clock.settle();
    expect(caller.replies).toEqual(["1:1", "2:1", "3:localReply", "4:2", "5:2"]);
    expect(caller.flushes).toBeGreaterThan(0);
  });

  test("folded additions return each caller its own value, also with other keys in between", async () => {
    const { clock, add, log } = await world();
    const [one, two] = [new RecordingCaller(), new RecordingCaller()];
    add(one, 1, "a");
    add(two, 1, "a");
    add(one, 2, "b", 5);
    add(two, 2, "a");
    add(one, 3, "a");
    await clock.settle();
    expect(one.replies).toEqual(["1:1", "2:5", "3:4"]);
    expect(two.replies).toEqual(["1:2", "2:3"]);
    expect(log.records).toHaveLength(2); // One record announces the incarnation, and one contains all five commands.
  });

  test("a batch without log record waits for the records in flight", async () => {
    const { replica, clock, add, log } = await world({ recordsInFlightMax: 1 });
    const caller = new RecordingCaller();
    log.automatic = false;
    add(caller, 1, "a");
    await clock.settle();
    replica.submit(caller, 2, { type: "localReply" });
    await clock.settle();
    expect(caller.replies).toEqual([]);
    log.settle("kept-and-acknowledged");
    await clock.settle();
    expect(caller.replies).toEqual(["1:1", "2:localReply"]);
  });
});

describe("a request that comes during the replay", () => {
  const [leaving, staying] = [SlotSet.of([[0, 0]]), SlotSet.of([[1, slotCount - 1]])];
  const addition: Command = { type: "add", database: 0, key: text("a"), delta: 1 };
  const split: Command = { type: "split", child: 1, epoch: 2, base: 2 ** 36, leaving, staying };

  test.each([addition, split])("waits for the first record of the incarnation, after $type", async (command) => {
    const { replica: earlier, log, clock } = await world({}, new ScriptedLog(), 5);
    earlier.submit(new RecordingCaller(), 1, { type: "write", command });
    await clock.settle();
    earlier.close();
    const caller = new RecordingCaller();
    let raise: (() => void) | undefined;
    const replica = new Replica({
      ...{ log, clock, machine: new CounterMachine(), identity: { node: 1, incarnation: 1 } },
      raiseIncarnation: () => new Promise((resolve) => (raise = () => resolve({ node: 1, incarnation: 6 }))),
      onFatal: (error) => expect.unreachable(String(error)),
    });
    const started = replica.start();
    for (let turn = 0; turn < 20; turn++) {
      if (turn === 10) replica.submit(caller, 1, { type: "write", command: { ...addition, key: text("b") } });
      clock.advance(1);
      await clock.settle();
    }
    expect(log.records).toHaveLength(2);
    raise?.();
    await clock.settle();
    await started;
    expect(caller.replies).toEqual(["1:1"]);
  });
});

describe("go-back-N", () => {
  test("replies are sent only after the record is delivered by the log", async () => {
    const { clock, add, log } = await world();
    const caller = new RecordingCaller();
    log.automatic = false;
    add(caller, 1, "a");
    await clock.settle();
    expect(caller.replies).toEqual([]);
    log.settle("kept-and-acknowledged");
    expect(caller.replies).toEqual(["1:1"]);
  });

  test("an unknown append that is in the log is not applied twice", async () => {
    const { clock, add, log, machine } = await world();
    const caller = new RecordingCaller();
    log.automatic = false;
    add(caller, 1, "a");
    await clock.settle();
    log.settle("kept");
    await clock.settle();
    clock.advance(1_000);
    await clock.settle();
    expect(log.pending).toHaveLength(0);
    expect(caller.replies).toEqual(["1:1"]);
    expect(machine.read(get("a"))).toEqual({ type: "integer", value: 1 });
  });

  test("an unknown append that is not in the log is repeated, together with all later ones, in order", async () => {
    const { clock, add, log, machine } = await world({ recordsInFlightMax: 3 });
    const caller = new RecordingCaller();
    log.automatic = false;
    for (const tag of [1, 2, 3]) {
      add(caller, tag, "a");
      await clock.settle();
    }
    log.settle("lost");
    log.settle("kept-and-acknowledged"); // Ignored, because its predecessor is missing.
    log.settle("kept"); // Ignored too.
    await clock.settle();
    expect(caller.replies).toEqual([]);
    log.automatic = true;
    clock.advance(1_000);
    await clock.settle();
    expect(caller.replies).toEqual(["1:1", "2:2", "3:3"]);
    expect(machine.read(get("a"))).toEqual({ type: "integer", value: 3 });
  });

  test("a lost append that appears after its repetition changes nothing", async () => {
    const { clock, add, log, machine } = await world();
    const caller = new RecordingCaller();
    log.automatic = false;
    add(caller, 1, "a");
    await clock.settle();
    const late = log.pending[0]?.records ?? [];
    log.settle("lost");
    await clock.settle();
    log.automatic = true;
    clock.advance(1_000);
    await clock.settle();
    log.insert(late);
    expect(caller.replies).toEqual(["1:1"]);
    expect(machine.read(get("a"))).toEqual({ type: "integer", value: 1 });
  });

  test("a record that has overtaken a late one is repeated, even if the late one is applied before its append fails", async () => {
    const { clock, add, log } = await world({ recordsInFlightMax: 2 });
    const caller = new RecordingCaller();
    log.automatic = false;
    for (const tag of [1, 2]) {
      add(caller, tag, "a");
      await clock.settle();
    }
    log.pending.reverse();
    log.settle("kept-and-acknowledged"); // Ignored, because its predecessor is missing.
    log.settle("kept");
    await clock.settle();
    log.automatic = true;
    clock.advance(1_000);
    await clock.settle();
    expect(caller.replies).toEqual(["1:1", "2:2"]);
  });

  test("a refused append gives its callers a definite error, and its number is reused", async () => {
    const { clock, add, log } = await world();
    const caller = new RecordingCaller();
    log.automatic = false;
    add(caller, 1, "a");
    await clock.settle();
    log.settle("refused");
    await clock.settle();
    expect(caller.replies).toEqual(["1:!DISK_FULL/definite"]);
    log.automatic = true;
    add(caller, 2, "a");
    await clock.settle();
    expect(caller.replies).toEqual(["1:!DISK_FULL/definite", "2:1"]);
  });

  test("a refused append gives its callers a definite error, even after an acknowledged one", async () => {
    const { clock, add, log } = await world();
    const caller = new RecordingCaller();
    for (const tag of [1, 2, 3]) {
      add(caller, tag, "a");
      await clock.settle();
    }
    log.automatic = false;
    add(caller, 4, "a");
    await clock.settle();
    log.settle("refused");
    await clock.settle();
    expect(caller.replies).toEqual(["1:1", "2:2", "3:3", "4:!DISK_FULL/definite"]);
  });

  test("records that are refused one after the other give definite errors, and are not appended again", async () => {
    const { clock, add, log } = await world({ recordsInFlightMax: 2 });
    const caller = new RecordingCaller();
    log.automatic = false;
    for (const tag of [1, 2]) {
      add(caller, tag, "a");
      await clock.settle();
    }
    for (let refusals = 0; refusals < 2; refusals++) {
      clock.advance(1_000);
      log.settle("refused");
      await clock.settle();
    }
    expect(caller.replies).toEqual(["1:!DISK_FULL/definite", "2:!DISK_FULL/definite"]);
    expect(log.pending).toEqual([]);
  });

  test("a refused record before one that may be in the log is repeated and never abandoned", async () => {
    const { clock, add, log } = await world({ recordsInFlightMax: 2 });
    const caller = new RecordingCaller();
    log.automatic = false;
    add(caller, 1, "a");
    await clock.settle();
    add(caller, 2, "a");
    await clock.settle();
    log.settle("refused");
    log.settle("lost");
    await clock.settle();
    expect(caller.replies).toEqual([]);
    log.automatic = true;
    clock.advance(1_000);
    await clock.settle();
    expect(caller.replies).toEqual(["1:1", "2:2"]);
  });

  test("the error for a refused record does not overtake the replies of an earlier one that may be in the log", async () => {
    const { clock, add, log } = await world({ recordsInFlightMax: 2 });
    const caller = new RecordingCaller();
    log.automatic = false;
    add(caller, 1, "a");
    await clock.settle();
    add(caller, 2, "a");
    await clock.settle();
    log.settle("lost");
    log.settle("refused");
    await clock.settle();
    expect(caller.replies).toEqual([]);
    log.automatic = true;
    clock.advance(1_000);
    await clock.settle();
    expect(caller.replies).toEqual(["1:1", "2:2"]);
  });

  test("a new incarnation invalidates the records in flight of the old one", async () => {
    const log = new ScriptedLog();
    const old = await world({}, log, 1);
    const caller = new RecordingCaller();
    log.automatic = false;
    old.add(caller, 1, "a");
    await old.clock.settle();
    const late = log.pending[0]?.records ?? [];
    old.replica.close();
    expect(caller.replies).toEqual(["1:!INDOUBT/unknown"]);
    log.pending.length = 0;
    log.automatic = true;
    const next = await world({}, log, 2);
    log.insert(late);
    expect(next.machine.read(get("a"))).toEqual({ type: "nil" });
    expect(next.fatal).toEqual([]);
  });

  test("a replica stops if another process of its node writes with a higher incarnation", async () => {
    const { clock, add, log, fatal } = await world();
    const usurper = new RecordBuilder();
    const caller = new RecordingCaller();
    log.automatic = false;
    add(caller, 1, "a");
    await clock.settle();
    log.insert([usurper.finish({ node: 1, incarnation: 9, number: 1 }, 0)]);
    add(caller, 2, "a");
    await clock.settle();
    expect(fatal).toHaveLength(1);
    expect(caller.replies).toEqual(["1:!INDOUBT/unknown", "2:!SHUTTING_DOWN/definite"]);
  });
});

describe("start", () => {
  const recordOf = (incarnation: number, stampMs = 0): Uint8Array =>
    new RecordBuilder().finish({ node: 1, incarnation, number: 1 }, stampMs);
  const start = async (
    log: ScriptedLog,
    machine: CounterMachine = new CounterMachine(),
    raiseIncarnation?: ReplicaOptions["raiseIncarnation"],
  ): Promise<{ replica: Replica; clock: ManualClock; outcome: unknown; fatal: unknown[] }> => {
    const clock = new ManualClock();
    const fatal: unknown[] = [];
    const onFatal = (error: unknown): void => void fatal.push(error);
    const identity = { node: 1, incarnation: 2 };
    const raise = raiseIncarnation === undefined ? {} : { raiseIncarnation };
    const replica = new Replica({ log, machine, clock, identity, onFatal, ...raise });
    let outcome: unknown = "neither";
    replica.start().then(
      () => (outcome = "started"),
      (error: unknown) => (outcome = error),
    );
    await clock.settle();
    return { replica, clock, outcome, fatal };
  };

  test("a log that ends below the machine's position is refused", async () => {
    const machine = new CounterMachine();
    machine.apply(lsn(5), recordOf(1));
    const { outcome, fatal } = await start(new ScriptedLog(), machine);
    expect(outcome).toMatchObject({ code: "LOG_CORRUPT", message: expect.stringContaining("position 5") as string });
    expect(fatal).toEqual([]);
  });

  test("a record of a later version is refused, not skipped", async () => {
    const log = new ScriptedLog();
    const later = recordOf(1);
    later[2] = featureLevelMax + 1;
    log.insert([recordOf(1), later]);
    const { outcome } = await start(log);
    const message = expect.stringContaining(`position 2 has feature level ${featureLevelMax + 1}`) as string;
    expect(outcome).toMatchObject({ code: "VERSION_TOO_OLD", message });
  });

  test("a replay that breaks an invariant rejects the start", async () => {
    const log = new ScriptedLog();
    log.insert([recordOf(3)]);
    expect((await start(log)).outcome).toBeInstanceOf(InvariantViolation);
  });

  test("on a disk that was set back, it writes with an incarnation that is not in the log", async () => {
    const log = new ScriptedLog();
    // Written by runs that this disk has forgotten, with the incarnation that would come next here, and with a later
    // one.
    log.insert([recordOf(2), recordOf(7)]);
    const raised: number[] = [];
    const raiseIncarnation = (above: number): Promise<{ node: number; incarnation: number }> => {
      raised.push(above);
      return Promise.resolve({ node: 1, incarnation: above + 1 });
    };
    const { replica, clock, outcome, fatal } = await start(log, new CounterMachine(), raiseIncarnation);
    expect([outcome, raised]).toEqual(["started", [7]]);
    const caller = new RecordingCaller();
    const key = new TextEncoder().encode("a");
    replica.submit(caller, 1, { type: "add", database: 0, bytes: key, start: 0, end: key.length, delta: 1 });
    await clock.settle();
    expect(caller.replies).toEqual(["1:1"]);
    expect(fatal).toEqual([]);
  });

  test("stamps start above the log time of the replayed records, whatever the wall clock shows", async () => {
    const log = new ScriptedLog();
    const aheadMs = new ManualClock().wallMs() + 3_600_000;
    log.insert([recordOf(1, aheadMs)]);
    const { replica, clock } = await start(log);
    clock.advance(100);
    expect(replica.stampNowMs()).toBe(aheadMs + 100);
  });
});

describe("reads", () => {
  test("a read waits for a tail that was requested after it", async () => {
    const { replica, clock, log } = await world();
    const caller = new RecordingCaller();
    log.knowsTail = false;
    expect(replica.readableNow()).toBeUndefined();
    replica.submit(caller, 1, { type: "read", operation: get("a") });
    await clock.settle();
    replica.submit(caller, 2, { type: "read", operation: get("a") }); // Arrived after that tail was requested, so it has to wait for the next one.
    expect(log.releaseTails()).toBe(1);
    await clock.settle();
    expect(caller.replies).toEqual(["1:nil"]);
    expect(log.releaseTails()).toBe(1);
    await clock.settle();
    expect(caller.replies).toEqual(["1:nil", "2:nil"]);
  });

  test("one tail serves all waiting reads", async () => {
    const { replica, clock, log } = await world();
    const caller = new RecordingCaller();
    log.knowsTail = false;
    replica.submit(caller, 0, { type: "read", operation: get("a") });
    for (const tag of [1, 2, 3]) replica.submit(caller, tag, { type: "read", operation: get("a") });
    await clock.settle();
    expect(log.releaseTails()).toBe(1);
    await clock.settle();
    expect(log.releaseTails()).toBe(1);
    await clock.settle();
    expect(caller.replies).toHaveLength(4);
  });

  test("a read that waits for a tail when the replica closes gets an error", async () => {
    const { replica, clock, log } = await world();
    const caller = new RecordingCaller();
    log.knowsTail = false;
    replica.submit(caller, 1, { type: "read", operation: get("a") });
    await clock.settle();
    replica.close();
    log.releaseTails();
    await clock.settle();
    replica.submit(caller, 2, { type: "read", operation: get("a") });
    expect(caller.replies).toEqual(["1:!SHUTTING_DOWN/definite", "2:!SHUTTING_DOWN/definite"]);
  });

  test("a session read waits for its position", async () => {
    const { replica, clock, add } = await world();
    const caller = new RecordingCaller();
    const position = lsn(replica.nextPosition);
    replica.submit(caller, 1, { type: "readAfter", position, operation: get("a") });
    expect(caller.replies).toEqual([]);
    add(caller, 2, "a");
    await clock.settle();
    expect(caller.replies).toEqual(["2:1", "1:1"]);
  });
});

test("a session read for a position that is not reached fails", async () => {
  const { replica, clock, add } = await world();
  const caller = new RecordingCaller();
  replica.submit(caller, 1, { type: "readAfter", position: lsn(1_000_000), operation: get("a") });
  clock.advance(3_000);
  replica.submit(caller, 2, { type: "readAfter", position: lsn(1_000_000), operation: get("a") });
  replica.submit(caller, 3, { type: "readAfter", position: lsn(replica.nextPosition), operation: get("a") });
  clock.advance(2_000);
  expect(caller.replies).toEqual(["1:!OVERLOADED/definite"]);
  add(caller, 4, "a");
  await clock.settle();
  clock.advance(3_000);
  expect(caller.replies.slice(1)).toEqual(["4:1", "3:1", "2:!OVERLOADED/definite"]);
});

describe("limits", () => {
  test("if the queue is full, a new command is refused in order and not logged", async () => {
    const { clock, add, log } = await world({ queuedItemsMax: 2, recordsInFlightMax: 1 });
    const caller = new RecordingCaller();
    log.automatic = false;
    for (const tag of [1, 2, 3, 4]) add(caller, tag, "a");
    await clock.settle();
    log.settle("kept-and-acknowledged");
    await clock.settle();
    expect(caller.replies).toEqual(["1:1", "2:2", "3:3", "4:!OVERLOADED/definite"]);
  });

  test("a command that is too large for the log is refused in order, without affecting others", async () => {
    const { replica, clock, add, log } = await world({ commandBytesMax: 1_000, recordBytesTarget: 10_000 });
    const [one, two] = [new RecordingCaller(), new RecordingCaller()];
    const setMany = (values: number): Command => ({
      type: "setMany",
      database: 0,
      pairs: Array.from({ length: values }, (_, index) => ({ key: text(`k${index}`), value: new Uint8Array(100) })),
      ifNoneExists: false,
    });
    add(one, 1, "a");
    replica.submit(two, 1, { type: "write", command: setMany(50) });
    add(one, 2, "a");
    replica.submit(two, 2, { type: "write", command: setMany(2) });
    await clock.settle();
    expect(one.replies).toEqual(["1:1", "2:2"]);
    expect(two.replies).toEqual(["1:!VALUE_TOO_LARGE/definite", "2:ok"]);
    expect(log.records[1]?.length).toBeLessThan(1_000);
  });

  test("reads that wait for the log count in bytes", async () => {
    const { replica, clock, add, log } = await world({ queuedBytesMax: 2_000, recordBytesTarget: 500 });
    const caller = new RecordingCaller();
    log.automatic = false;
    add(caller, 0, "a");
    await clock.settle();
    for (let tag = 1; tag <= 40; tag++)
      replica.submit(caller, tag, { type: "readInOrder", operation: get("k".repeat(100)) });
    expect(replica.overloaded).toBe(true);
    log.settle("kept-and-acknowledged");
    await clock.settle();
    expect(caller.replies.slice(0, 3)).toEqual(["0:1", "1:nil", "2:nil"]);
    expect(caller.replies.slice(-1)).toEqual(["40:!OVERLOADED/definite"]);
    expect(replica.overloaded).toBe(false);
    expect(replica.statistics).toMatchObject({ queuedBytes: 0, queuedItems: 0 });
  });

  test("a full batch is submitted before the end of the turn, in order", async () => {
    const { clock, add } = await world({ recordBytesTarget: 200 });
    const caller = new RecordingCaller();
    for (let tag = 0; tag < 100; tag++) add(caller, tag, `key-${tag}`);
    await clock.settle();
    expect(caller.replies).toEqual(Array.from({ length: 100 }, (_, tag) => `${tag}:1`));
  });
});

test("a tick removes expired keys without client writes", async () => {
  const { replica, clock, machine } = await world();
  const caller = new RecordingCaller();
  const set: Command = {
    type: "set",
    database: 0,
    key: text("a"),
    value: text("5"),
    condition: "always",
    returnPrevious: false,
    expiry: { type: "in", ms: 1_500 },
  };
  replica.submit(caller, 1, { type: "write", command: set });
  await clock.settle();
  clock.advance(1_000);
  await clock.settle();
  expect(machine.read(get("a"))).toEqual({ type: "integer", value: 5 });
  clock.advance(1_000);
  await clock.settle();
  expect(machine.read(get("a"))).toEqual({ type: "nil" });
});

test("a tick that the log refuses is tried again without client writes", async () => {
  const { replica, clock, machine, log } = await world();
  const expiry = { type: "in", ms: 500 } as const;
  const set: Command = {
    type: "set",
    database: 0,
    key: text("a"),
    value: text("5"),
    condition: "always",
    returnPrevious: false,
    expiry,
  };
  replica.submit(new RecordingCaller(), 1, { type: "write", command: set });
  await clock.settle();
  log.automatic = false;
  clock.advance(600);
  await clock.settle();
  log.settle("refused");
  await clock.settle();
  expect(machine.read(get("a"))).toEqual({ type: "integer", value: 5 });
  log.automatic = true;
  clock.advance(2_000);
  await clock.settle();
  expect(machine.read(get("a"))).toEqual({ type: "nil" });
});

test("drain answers everything submitted before it", async () => {
  const { replica, clock, add } = await world();
  const caller = new RecordingCaller();
  add(caller, 1, "a");
  const drained = replica.drain();
  await clock.settle();
  await drained;
  expect(caller.replies).toEqual(["1:1"]);
});
