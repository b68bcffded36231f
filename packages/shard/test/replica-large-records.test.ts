/** Records that do not fit into the log, because its datastore takes only smaller values. */
import { expect, test } from "vitest";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { get, world } from "./replica-world.ts";

test("a record with unknown outcome that is now too large fails definitely, and does not delay later ones", async () => {
  const { clock, add, log, machine } = await world();
  const caller = new RecordingCaller();
  log.automatic = false;
  add(caller, 1, "a");
  await clock.settle();
  log.settle("lost");
  await clock.settle();
  clock.advance(1_000);
  await clock.settle();
  log.settle("too-large");
  await clock.settle();
  expect(caller.replies).toEqual([]);
  log.automatic = true;
  clock.advance(1_000);
  await clock.settle();
  expect(caller.replies).toEqual(["1:!VALUE_TOO_LARGE/definite"]);
  add(caller, 2, "a");
  await clock.settle();
  expect(caller.replies.slice(1)).toEqual(["2:1"]);
  expect(machine.read(get("a"))).toEqual({ type: "integer", value: 1 });
});

test("a record with unknown outcome that is now too large is answered if it turns out to be in the log", async () => {
  const { clock, add, log, machine } = await world();
  const caller = new RecordingCaller();
  log.automatic = false;
  add(caller, 1, "a");
  await clock.settle();
  const sent = log.pending[0]?.records ?? [];
  log.settle("lost");
  await clock.settle();
  clock.advance(1_000);
  await clock.settle();
  log.settle("too-large");
  await clock.settle();
  log.insert(sent);
  log.automatic = true;
  clock.advance(1_000);
  await clock.settle();
  add(caller, 2, "a");
  await clock.settle();
  expect(caller.replies).toEqual(["1:1", "2:2"]);
  expect(machine.read(get("a"))).toEqual({ type: "integer", value: 2 });
});

test("a record that is too large for the log, before one that is in it, does not delay others either", async () => {
  const { clock, add, log } = await world({ recordsInFlightMax: 2 });
  const caller = new RecordingCaller();
  log.automatic = false;
  for (const tag of [1, 2]) {
    add(caller, tag, "a");
    await clock.settle();
  }
  log.settle("too-large");
  log.settle("kept-and-acknowledged"); // Ignored, because its predecessor is missing.
  await clock.settle();
  log.automatic = true;
  clock.advance(1_000);
  await clock.settle();
  expect(caller.replies).toEqual(["1:!VALUE_TOO_LARGE/definite", "2:1"]);
});

test("a command that may be too large for the log shares its record with no other", async () => {
  const { clock, add, log, replica } = await world();
  const caller = new RecordingCaller();
  const pairs = [{ key: Uint8Array.of(1), value: new Uint8Array(2 ** 20) }];
  add(caller, 1, "a");
  replica.submit(caller, 2, { type: "write", command: { type: "setMany", database: 0, pairs, ifNoneExists: false } });
  add(caller, 3, "a");
  await clock.settle();
  expect(caller.replies).toEqual(["1:1", "2:ok", "3:2"]);
  expect(log.records.slice(1).map(({ length }) => length > 1_000)).toEqual([false, true, false]);
});
