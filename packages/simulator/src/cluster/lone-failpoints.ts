/** The failpoints that must be caught on a single node, where no other node can compensate for them or notice them. */
import type { ClusterFailpointSet } from "./failpoint-set.ts";
import type { Favours, Trap } from "./failpoint-swarms.ts";

const powerCuts: Favours = { incarnationsMax: 8, crashEveryEvents: 200 };
const checkpoints: Favours = { checkpoints: 2_000, ...powerCuts };
const lossyEngine: Favours = { recordsInFlightMax: 4, appendLost: 600, appendAnswerLost: 600, appendLate: 600 };

export const loneFailpoints: readonly (readonly [failpoint: ClusterFailpointSet, ...trap: Trap])[] = [
  [{ log: "acknowledge-before-sync" }, "promise-not-durable", { ...powerCuts, crashKeeps: "none" }],
  [{ log: "directory-not-synced" }, "record-changed", { ...powerCuts, crashKeeps: "none" }],
  [{ store: "manifest-not-synced" }, "trimmed-too-far", checkpoints],
  [
    { store: "compaction-drops-deletions" },
    "start-refused",
    { ...checkpoints, checkpointIntervalMs: 50, thinkUs: 50_000 },
  ],
  [{ store: "full-disk-counts-as-written" }, "start-refused", { ...checkpoints, diskFull: 1_000 }],
  // In a cluster, other nodes would contradict the clock.
  [
    { cluster: "wall-clock-believed" },
    "log-time",
    { wallJumps: 1_000, thinkUs: 50_000, chaosEveryUs: 50_000, goes: 250 },
  ],
  [{ counters: "writer-gap-accepted" }, "reply-order", lossyEngine],
  [{ counters: "bounds-lost-on-set" }, "reply-differs", {}],
  [{ counters: "once-entry-not-stored" }, "reply-differs", {}],
  [{ counters: "late-settle-without-room" }, "reply-differs", { goes: 600 }],
  [{ counters: "snapshot-without-holds" }, "start-refused", checkpoints],
];
