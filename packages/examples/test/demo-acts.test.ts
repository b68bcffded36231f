/** Tests that the demo's series of events ends even if one of them fails or hangs. */
import { LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { Progress } from "@quipu/platform/terminal/progress";
import { within } from "@quipu/testkit/delay";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { WriteGaps } from "@quipu/testkit/write-gaps";
import { expect, test } from "vitest";
import { type Act, Acts } from "../src/acts.ts";

const nowMs = (): number => 0;

test("after a failed event, the demo does not wait for the next one", async () => {
  const cluster = await LocalCluster.prepare({ directory: temporaryDirectory(), nodes: 2 });
  const bar = new Progress({ label: "counting", total: 90, output: { write: () => true }, nowMs });
  const played: string[] = [];
  const act = (name: string, happen: Act["happen"]): Act => ({
    what: () => {
      played.push(name);
      return Promise.resolve(name);
    },
    happen,
  });
  const failing = act("first", async (stage) => {
    throw new Error(`it fell; ${await stage.describe()}`);
  });
  const acts = new Acts(cluster, [failing, act("second", () => Promise.resolve())], 90, bar, new WriteGaps(nowMs));
  acts.reached(30);
  expect(acts.isUnfinished).toBe(true);
  await expect(acts.failure).rejects.toThrow("it fell; n1 is not running; n2 is not running");
  expect(acts.isUnfinished).toBe(false);
  acts.reached(60);
  await expect(acts.finished()).rejects.toThrow("it fell");
  expect(played).toEqual(["first"]);
});

test("an event that does not end is reported with the last known state", async () => {
  const never = new Promise<void>(() => undefined);
  const seen = (): Promise<string> => Promise.resolve("n2 is asleep");
  await expect(within(1, "the switch", never, seen)).rejects.toThrow(
    "the switch: not finished after 0.001 s; n2 is asleep",
  );
  await expect(within(60_000, "the switch", Promise.resolve(7))).resolves.toBe(7);
  await expect(within(60_000, "the switch", Promise.reject(new Error("no")))).rejects.toThrow("no");
});
