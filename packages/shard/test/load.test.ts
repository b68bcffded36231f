/** The load that a replica reports, by which the planner splits and moves shards. */
import { expect, test } from "vitest";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { memoryShards } from "./memory-shards.ts";
import { text } from "./replica-world.ts";

test("each operation of an SDK batch counts as a command", async () => {
  const shards = await memoryShards(1);
  const handler = shards.handler(0);
  const operations = ["a", "b", "c"].map((key) => ({ type: "add", database: 0, key: text(key), delta: 1 }) as const);
  const head = { session: text("app"), expiresAtMs: handler.stampNowMs() + 60_000, number: 1, lowestOpen: 1 };
  handler.submit(new RecordingCaller(), 0, { type: "write", command: { type: "session", ...head, operations } });
  await shards.clock.settle();
  expect(shards.replicas[0]?.statistics.commandsAnswered).toBe(3);
});
