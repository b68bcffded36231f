/** A group as a loglet. Its positions are those of the group's log; no-ops, configurations and the seal leave gaps. */
import { logIndex, type MemberId } from "@quipu/consensus";
import { invariant, lsn, type Lsn, QuipuError } from "@quipu/core";
import { decodeLogStart, encodeLogStart, type GroupEngine, laterFormatError } from "@quipu/protocol";
import type { Appended, LogDelivery, Loglet, LogReplication, Subscription, Tail } from "../../loglet.ts";
import type { AnyGroup } from "./group.ts";
import { closedError } from "./operation.ts";

export class GroupLoglet implements Loglet {
  readonly engine: GroupEngine;
  readonly replication: LogReplication;
  readonly #group: AnyGroup;

  constructor(group: AnyGroup) {
    this.engine = group.engine;
    this.#group = group;
    this.replication = replicationOf(group);
  }

  get isLeaderless(): boolean {
    return this.#group.leadership.leader === undefined;
  }

  append(records: readonly Uint8Array[]): Promise<Appended> {
    invariant(records.length > 0, "an append without records");
    return this.#group.isOpen ? this.#group.appends.append(records) : Promise.reject(closedError());
  }

  tail(): Promise<Tail> {
    return this.#group.isOpen ? this.#group.barriers.tail() : Promise.reject(closedError());
  }

  read(from: Lsn, onDelivery: (delivery: LogDelivery) => void): Subscription {
    return this.#group.isOpen ? this.#group.delivery.readers.add(from, onDelivery) : { close: () => undefined };
  }

  /**
   * For this engine a trim means that the state up to `upTo` is durable on this node. The group trims its log once a
   * majority has reported that.
   */
  trim(upTo: Lsn): Promise<void> {
    // `upTo` is below the tail of the log, but may be above this member's own log: after a restart its state can be
    // ahead.
    this.#group.checkpointed(logIndex(upTo));
    return Promise.resolve();
  }

  seal(): Promise<void> {
    return this.#group.isOpen ? this.#group.appends.seal() : Promise.reject(closedError());
  }

  supersede(): void {
    this.#group.supersede();
  }

  close(): Promise<void> {
    this.#group.close();
    return Promise.resolve();
  }
}

export function replicationOf(group: AnyGroup): LogReplication {
  return {
    startAt(position: Lsn): Uint8Array | undefined {
      const start = group.startAt(logIndex(position));
      return start === undefined ? undefined : encodeLogStart(start);
    },
    installed(bytes: Uint8Array, isOwn = false): Promise<void> {
      const start = decodeLogStart(bytes);
      if (start === undefined) {
        const damage = new QuipuError("LOG_CORRUPT", "the log position in the snapshot cannot be decoded");
        return Promise.reject(laterFormatError("log start", bytes) ?? damage);
      }
      return group.isOpen ? group.stepDurably({ type: "installed", start, isOwn }) : Promise.reject(closedError());
    },
    agreedUpTo: () => lsn(group.agreedUpTo()),
    configuration: () => group.inspect().configuration,
    onSnapshotNeeded(handler: (source: number, atLeast: Lsn) => void): void {
      group.onSnapshotNeeded((source: MemberId, atLeast) => handler(source, lsn(atLeast)));
    },
  };
}
