/** What one machine of a cell needs of the cell around it. */
import type { Random } from "@quipu/core";
import type { RecordHistory } from "../model/record-history.ts";
import type { Scheduler } from "../scheduler.ts";
import type { ArchivePlace } from "./archive-place.ts";
import type { ConsensusBook, ObservedGroup } from "./book.ts";
import type { CellRoster } from "./cell-roster.ts";
import type { CellState } from "./cell-state.ts";
import type { ChainBooks } from "./chain-books.ts";
import type { CellMutationSet } from "./mutation-set.ts";
import type { SimulatedNetwork } from "./network.ts";
import type { PlannerSurroundings } from "./planned-cell.ts";
import type { CellService } from "./service.ts";
import type { CellSwarm } from "./swarm.ts";

export interface HostSurroundings {
  readonly scheduler: Scheduler;
  readonly network: SimulatedNetwork;
  /** By shard. */
  readonly histories: readonly RecordHistory[];
  readonly swarm: CellSwarm;
  readonly mutations: CellMutationSet;
  readonly bookOf: (group: number) => ConsensusBook | undefined;
  readonly makeBook: (group: number, engine: ObservedGroup["engine"]) => ConsensusBook;
  readonly chains: ChainBooks;
  readonly groupsSeen: () => readonly number[];
  readonly split: () => Random;
  /** The service beside the cell, if there is one. */
  readonly service: CellService | undefined;
  readonly archive: ArchivePlace | undefined;
  readonly planner: PlannerSurroundings;
  readonly roster: CellRoster;
  readonly guard: (action: () => void) => void;
  readonly note: (text: string) => void;
  readonly count: (fault: string, states: readonly CellState[]) => void;
  /** Faults strike. */
  readonly faulty: () => boolean;
  /** Nothing acknowledged would be lost if this host lost its disk now. */
  readonly mayDamage: () => boolean;
  readonly stepped: (group: number) => void;
  readonly recovered: (shard: number) => void;
  readonly started: () => void;
  /** The only copy of the data is damaged for good: there is nothing more to check. */
  readonly lost: () => void;
  /** The process is over; clients have lost their connections. */
  readonly down: () => void;
}
