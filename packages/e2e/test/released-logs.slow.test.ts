/** This version replays the stored logs of every release to the states that they name (docs/testing.md#stored-logs). */
import { expect, test } from "vitest";
import { readStoredRuns, replayRun } from "./fuzz/stored-logs.ts";
import { storedReleases } from "./release-data/files.ts";

const released = storedReleases().flatMap((release) => readStoredRuns(release).map((run) => ({ ...run, release })));

test.each(released)("the commands of $name of $release mean what they meant", (run) => {
  replayRun(run, ({ machine, position }) => expect(machine.check.checkedUpTo).toBe(position));
});
