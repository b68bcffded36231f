/** Deliberate bugs of a cell, part 2 of 4: the check that is named for each must catch it. */
import { cellMutationTests } from "./cell-mutation-runs.ts";

cellMutationTests(1);
