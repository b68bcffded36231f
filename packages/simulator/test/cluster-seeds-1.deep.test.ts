/** Stored seeds, part 1 of 4: no check fails. */
import { storedSeedTests } from "./cluster-seed-runs.ts";

storedSeedTests(0);
