/** Clusters in memory, without faults of their own, for the tests of other packages. */
export { ManualClock } from "@quipu/shard/testing";
export { OperatedCluster } from "./operated-cluster.ts";
export { PlacedCluster } from "./placed-cluster.ts";
export { TestCluster, TestHost } from "./test-cluster.ts";
export { clockOfProcess, EventClock, RunningClock } from "./clocks.ts";
export { announceSplit, skipShardNumbers } from "./splits.ts";
export { DatastoreCluster } from "./datastore-cluster.ts";
export { ModelEnsemble } from "../external/model-service.ts";
export { additionsPerSecond, type Count, CountedCluster, countNames, type Routing } from "./counted-cluster.ts";
