/** Deliberate bugs of a cluster, part 1 of 4: the check that is named for each must catch it. */
import { clusterMutationTests } from "./cluster-mutation-runs.ts";

clusterMutationTests(0);
