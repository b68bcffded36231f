/**
 * A short version of `npm run chaos`: real processes, a fixed series of faults, exact counts and linearizable
 * histories.
 */
import { checkHistory } from "@quipu/simulator";
import { runChaos } from "@quipu/testkit/chaos/chaos";
import { type Fault, faults } from "@quipu/testkit/chaos/faults";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, test } from "vitest";

const directory = temporaryDirectory();

/** One fault of each kind that takes only a few seconds. */
const series = ["kill the leader", "planned transfer", "flapping links", "failing disk", "block an event loop"];

test(
  "a cluster under faults counts exactly, and its clients see a linearizable history",
  { timeout: 400_000 },
  async () => {
    const lines: string[] = [];
    const result = await runChaos({
      directory,
      seed: 5,
      seconds: 15,
      nodes: 3,
      print: (line) => void lines.push(line),
      series: series.map((name) => faults.find((fault) => fault.name === name) as Fault),
    });
    expect(result.problems, lines.join("\n")).toEqual([]);
    expect(result.events.map(({ what }) => what)).toEqual(series);
    expect(result.acknowledged).toBeGreaterThan(100);
    expect(result.history.length).toBeGreaterThan(100);
    expect(checkHistory(result.history, { initial: null })).toEqual({ type: "linearizable" });
  },
);
