/** Scenarios in which the generated test has found a fault, shrunk. They run with all its checks. */
import { expect, test } from "vitest";
import { plain, type Step } from "./fuzz/request.ts";
import { runScenario } from "./fuzz/run.ts";

/** Sends the lines as one pipeline. */
function send(...lines: readonly string[]): Step {
  return { type: "send", client: "admin", requests: lines.map((line) => plain(...line.split(" "))) };
}

test.each([
  {
    name: "Q.SETTLE keeps its order with commands on the counters of its hold",
    steps: [send("Q.HOLD a 60000 ADD b -5"), send("Q.SETTLE a", "GETDEL b")],
  },
  {
    name: "Q.RELEASE does so too, also in the pipeline that makes the hold",
    steps: [send("Q.HOLD a 60000 ADD b -5", "Q.RELEASE a", "GETDEL b")],
  },
  {
    name: "a repeated RANDOMKEY is the same request",
    shards: 1,
    steps: [send("SET a 1"), send("Q.ONCE 1 RANDOMKEY"), send("Q.ONCE 1 RANDOMKEY")],
  },
])("$name", async ({ steps, shards = 4 }) => {
  const failed = await runScenario({ shards, isForRedis: false, steps }, { hasEnding: false });
  expect(failed?.failure).toBeUndefined();
});
