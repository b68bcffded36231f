/**
 * Many costly requests do not add up to one long pause, and none of them fails for that
 * (docs/design/state-machine.md#step-budget).
 */
import { CounterMachine } from "@quipu/state";
import { scriptOf } from "@quipu/state/testing";
import { expect, test } from "vitest";
import { Replica } from "../src/mod.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { type World, world } from "./replica-world.ts";

/** Takes 600,000 steps, and little time. */
const costly = scriptOf("local s = ('x'):rep(1e6) for i = 1, 19 do s:len() end return 1");
const cheap = scriptOf("return 1");
const replies = (count: number): string[] => Array.from({ length: count }, (_, tag) => `${tag}:":1\r\n"`);

/** Submits the scripts, and returns how many of them were answered in each turn. */
async function turnsOf(
  { replica, clock }: World,
  type: "write" | "read",
  count: number,
  call = costly,
): Promise<number[]> {
  const caller = new RecordingCaller();
  for (let tag = 0; tag < count; tag++) {
    if (type === "write") replica.submit(caller, tag, { type, command: { type: "runScript", ...call } });
    else replica.submit(caller, tag, { type, operation: { type: "readScript", ...call } });
  }
  const turns: number[] = [];
  for (let before = 0; turns.length <= count && before < count; before = caller.replies.length) {
    clock.advance(1);
    await clock.settle();
    turns.push(caller.replies.length - before);
  }
  expect(caller.replies).toEqual(replies(count));
  return turns;
}

test("after a costly record, scripts get a record and a turn each, until they are cheap again", async () => {
  const made = await world();
  await turnsOf(made, "write", 1);
  expect(await turnsOf(made, "write", 5)).toEqual([1, 1, 1, 1, 1]);
  await turnsOf(made, "write", 10, cheap);
  const before = made.log.records.length;
  await turnsOf(made, "write", 128, cheap);
  // With two million steps for each request, a record has room for 32.
  expect(made.log.records.length - before).toBe(4);
});

test("costly reads that waited together are made in several turns", async () => {
  expect(await turnsOf(await world(), "read", 4)).toEqual([1, 1, 1, 1]);
});

test("a replica that is short of CPU replays its log in short turns, and reads each record once", async () => {
  const { log, clock, replica: first, add } = await world();
  for (let tag = 0; tag < 50; tag++) {
    add(new RecordingCaller(), tag, "k");
    await clock.settle();
  }
  first.close();
  const [machine, read, starts] = [new CounterMachine(), log.read.bind(log), [] as number[]];
  log.read = (from, onDelivery) => {
    starts.push(from);
    return read(from, onDelivery);
  };
  const tail = log.records.length;
  const onApplied = () => void (clock.nowMs += 30);
  const identity = { node: 1, incarnation: 2 };
  const replica = new Replica({
    log,
    machine,
    clock,
    identity,
    onApplied,
    onFatal: (error) => expect.fail(String(error)),
  });
  const started = replica.start();
  while (machine.appliedLsn < tail) {
    const sinceMs = clock.nowMs;
    await clock.settle();
    expect(clock.nowMs - sinceMs).toBeLessThan(200);
    clock.advance(1);
  }
  await clock.settle();
  await started;
  expect(starts).toEqual([1, tail + 1]);
  replica.close();
});
