/** Creates the checkpointer for one incarnation of a shard's replica. */
import type { Lsn } from "@quipu/core";
import type { LogReplication } from "@quipu/log";
import type { CounterMachine } from "@quipu/state";
import { Checkpointer } from "../checkpoint/checkpointer.ts";
import type { ShardOptions } from "./shard-options.ts";

export interface ShardCheckpointerParts {
  readonly machine: CounterMachine;
  /** The position up to which the store has the state of this machine. */
  readonly storedUpTo: Lsn;
  /** Returns undefined if the log is stored on one node only. */
  readonly replication: () => LogReplication | undefined;
  /** The log start that belongs to the stored state. */
  readonly storedLogStart: Uint8Array | undefined;
  readonly trimLimit: () => number;
  readonly onFatal: (error: unknown) => void;
}

export function shardCheckpointer(options: ShardOptions, parts: ShardCheckpointerParts): Checkpointer {
  const { store, log, clock, link, checkpoints, isStoreMissing, onGivenUp, checkpointerFailpoint, splits } = options;
  const { replication, storedLogStart, ...own } = parts;
  const logStart = {
    member: link.member,
    at: (position: Lsn): Uint8Array | undefined => replication()?.startAt(position),
    stored: storedLogStart,
  };
  return new Checkpointer({
    ...own,
    ...{ store, log, clock },
    ...(replication() === undefined ? {} : { logStart }),
    ...(checkpoints === undefined ? {} : { settings: checkpoints }),
    ...(isStoreMissing === undefined ? {} : { isStoreMissing }),
    ...(splits === undefined ? {} : { isHeld: splits.isHeld }),
    ...(onGivenUp === undefined ? {} : { onGivenUp }),
    ...(checkpointerFailpoint === undefined ? {} : { failpoint: checkpointerFailpoint }),
  });
}
