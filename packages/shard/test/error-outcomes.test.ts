/** Only errors of commands that can change something have an unknown outcome. */
import { CounterMachine } from "@quipu/state";
import { expect, test } from "vitest";
import { Replica } from "../src/mod.ts";
import { text } from "../src/testing/busy-machine.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { ClusterLog, CommonLog } from "./cluster-log.ts";

/** A batch with an addition, a read, a command that is too large, and another read. Its record may be in the log. */
async function mixedBatchInProgress(): Promise<{ clock: ManualClock; replica: Replica; caller: RecordingCaller }> {
  const clock = new ManualClock();
  const log = new ClusterLog(new CommonLog());
  const replica = new Replica({
    log,
    machine: new CounterMachine(),
    clock,
    identity: { node: 1, incarnation: 1 },
    limits: { requestDeadlineMs: 4_000, commandBytesMax: 100 },
    isShared: true,
    onGap: () => undefined,
    onFatal: (error) => {
      throw error;
    },
  });
  const started = replica.start();
  await clock.settle();
  await started;
  log.connected = false;
  const caller = new RecordingCaller();
  const read = { type: "get", database: 0, key: text("a") } as const;
  replica.submit(caller, 1, { type: "add", database: 0, bytes: text("a"), start: 0, end: 1, delta: 1 });
  replica.submit(caller, 2, { type: "readInOrder", operation: read });
  replica.submit(caller, 3, { type: "write", command: { type: "delete", database: 0, keys: [new Uint8Array(200)] } });
  replica.submit(caller, 4, { type: "localReply" });
  replica.submit(caller, 5, { type: "readInOrder", operation: read });
  await clock.settle();
  expect(caller.replies).toEqual([]);
  return { clock, replica, caller };
}

test("if the log makes no progress, only commands in the record have an unknown outcome", async () => {
  const { clock, caller } = await mixedBatchInProgress();
  for (let i = 0; i < 10; i++) {
    clock.advance(1_000);
    await clock.settle();
  }
  expect(caller.replies).toEqual([
    "1:!INDOUBT/unknown",
    "2:!OVERLOADED/definite",
    "3:!VALUE_TOO_LARGE/definite",
    "4:localReply",
    "5:!OVERLOADED/definite",
  ]);
});

test("the same if the replica stops", async () => {
  const { replica, caller } = await mixedBatchInProgress();
  replica.close();
  expect(caller.replies).toEqual([
    "1:!INDOUBT/unknown",
    "2:!SHUTTING_DOWN/definite",
    "3:!VALUE_TOO_LARGE/definite",
    "4:localReply",
    "5:!SHUTTING_DOWN/definite",
  ]);
});
