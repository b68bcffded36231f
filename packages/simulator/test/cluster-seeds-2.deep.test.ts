/** Stored seeds, part 2 of 4: no check fails. */
import { storedSeedTests } from "./cluster-seed-runs.ts";

storedSeedTests(1);
