/** Deliberate bugs of a cluster, part 4 of 4: the check that is named for each must catch it. */
import { clusterFailpointTests } from "./cluster-failpoint-runs.ts";

clusterFailpointTests(3);
