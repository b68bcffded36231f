/** Decides from which state a connection may read, according to its read mode. */
import { type Lsn, lsn } from "@quipu/core";
import type { RequestHandler, ShardPositions } from "@quipu/shard";
import type { CounterMachine } from "@quipu/state";
import type { ClientState } from "./connection-interface.ts";

/** The first shard of a cluster, which may be the only one. */
const onlyShard = 0;

export class Reading {
  readonly #replica: RequestHandler;
  /** The same replica, as the connection's user sees it. It may hide its state machine. */
  readonly #permitted: RequestHandler;
  readonly #client: ClientState;
  /**
   * The state machine for linearizable reads in this turn. Undefined if not determined yet; null if they have to wait.
   */
  #linearizable: CounterMachine | null | undefined;

  constructor(replica: RequestHandler, permitted: RequestHandler, client: ClientState) {
    this.#replica = replica;
    this.#permitted = permitted;
    this.#client = client;
  }

  /** Call this at the beginning of a turn, because the readable state may have changed. */
  beginTurn(): void {
    this.#linearizable = undefined;
  }

  /**
   * True if reads must be linearizable. This includes a session read whose position names a shard that this node does
   * not know yet, because only another node has applied the split that creates it. At the tail of the log, this node
   * has applied the split too.
   */
  get isLinearizable(): boolean {
    const { readMode } = this.#client;
    if (readMode.type !== "session" || typeof readMode.position === "number") return readMode.type === "linearizable";
    if (this.#replica.machine === undefined) return false;
    for (const shard of readMode.position.keys()) if (shard !== onlyShard) return true;
    return false;
  }

  /** Returns the state machine if a read does not have to wait, otherwise null. */
  machineNow(): CounterMachine | null {
    const replica = this.#permitted;
    if (this.isLinearizable) {
      if (this.#linearizable === undefined) this.#linearizable = replica.readableNow() ?? null;
      return this.#linearizable;
    }
    const { machine } = replica;
    if (machine === undefined || machine.failure !== undefined || machine.isDiscarded) return null;
    const position = this.position();
    return typeof position === "number" && machine.appliedLsn >= position ? machine : null;
  }

  /**
   * Returns the position for which non-linearizable reads wait. The connection need not remember what it has seen: this
   * node's request handlers never go back in the log, even when other nodes answer for them.
   */
  position(): Lsn | ShardPositions {
    const { readMode } = this.#client;
    const position = readMode.type === "session" ? readMode.position : lsn(0);
    if (typeof position === "number" || this.#replica.machine === undefined) return position;
    return position.get(onlyShard) ?? lsn(0);
  }
}
