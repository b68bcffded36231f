/** The checkpointer of one life of a shard's replica. */
import type { Lsn } from "@quipu/core";
import type { LogReplication } from "@quipu/log";
import type { CounterMachine } from "@quipu/state";
import { Checkpointer } from "../checkpoint/checkpointer.ts";
import type { ShardOptions } from "./shard-options.ts";

export interface ShardCheckpointerParts {
  readonly machine: CounterMachine;
  /** What the store has of this machine. */
  readonly storedUpTo: Lsn;
  /** Undefined: the log is on one node. */
  readonly replication: () => LogReplication | undefined;
  /** How the log goes on above what the store has. */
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
