/**
 * Group `history`: the duration of `quipu history` for a counter that changes rarely and for one that changes all the
 * time.
 */
import { TemporaryDirectory } from "@quipu/processes";
import { generateArchive } from "@quipu/testkit/generated-archive";
import { columnsOf, commandColumns, type CommandRun, runCommand } from "../command-run.ts";
import { type BenchOptions, print } from "../report.ts";

const additions = 100_000_000;
/** The number of additions is rounded up to a multiple of this, so that the archive has whole pieces. */
const additionsPerStep = 1_000_000;
const [hotKey, rareKey] = ["hot", "rare"];

export async function benchmarkHistory({ pairs, scale }: BenchOptions): Promise<void> {
  const count = Math.ceil((additions * scale) / additionsPerStep) * additionsPerStep;
  const directory = new TemporaryDirectory("bench");
  try {
    const bytes = await generateArchive(directory.path, { additions: count, hotKey, rareKey, rareChanges: 10 });
    print(`\n### History\n\n${count.toLocaleString("en")} additions, ${(bytes / count).toFixed(1)} bytes each`);
    print(`\n| \`quipu history\` of a counter | ${commandColumns} |\n|---|--:|--:|--:|`);
    for (const key of [rareKey, hotKey]) {
      const words = ["history", key, "--from", directory.path, "--since", "365d", "--output", "json"];
      const runs: CommandRun[] = [];
      for (let run = 0; run < pairs; run++) runs.push(await runCommand(words));
      print(`| ${key} | ${columnsOf(runs)} |`);
    }
  } finally {
    directory.remove();
  }
}
