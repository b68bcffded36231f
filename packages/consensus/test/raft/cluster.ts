/** A cluster of Raft cores. */
import type { Effect, Input, RaftMessage } from "@quipu/consensus";
import { type ClusterEventOf, ClusterOf, type FlightOf, type PersistOf, type SeatOf } from "../cluster.ts";

export { type Disk, bootstrapState, newcomerState, restoredState } from "../cluster.ts";

export type RaftEffect = Effect<RaftMessage>;
export type RaftInput = Input<RaftMessage>;
export type Persist = PersistOf<RaftMessage>;
export type Flight = FlightOf<RaftMessage>;
export type Seat = SeatOf<RaftMessage>;
export type ClusterEvent = ClusterEventOf<RaftMessage>;

export class Cluster extends ClusterOf<RaftMessage> {}
