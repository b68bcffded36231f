/** Stored seeds, part 3 of 4: no check fails. */
import { storedSeedTests } from "./cluster-seed-runs.ts";

storedSeedTests(2);
