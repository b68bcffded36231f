/** Reads a log in pieces of limited size. A plain subscription delivers as fast as it can, even to a slow reader. */
import { type Clock, lsn, type Lsn } from "@quipu/core";
import type { LogDelivery, VirtualLog } from "@quipu/log";
import type { Shard } from "@quipu/shard";

/** If much has changed, hashes that in slices, so that the replica can give the hash for the end of a copy. */
export async function prepareEndHash(shard: Shard | undefined): Promise<void> {
  if (shard?.isServing === true && !shard.machine.check.isCheap) await shard.parts.checkpointer?.prepareHash();
}

export interface LogPiece {
  /** At least one delivery, unless the log was trimmed. The last one may go beyond the requested end. */
  readonly deliveries: readonly Extract<LogDelivery, { readonly type: "records" }>[];
  /** Set if the requested position was trimmed: the log begins after this position. */
  readonly trimmedUpTo?: Lsn;
  /** Set if the positions up to there are damaged instead. */
  readonly damage?: string | undefined;
}

/**
 * Reads from position `from`, which must have been written, up to `end` or until `bytesMax` is reached. Resolves to
 * undefined if the log delivers nothing within `msMax`: it may have been closed because the replica has moved.
 */
export function readSome(
  log: VirtualLog,
  from: number,
  end: Lsn,
  bytesMax: number,
  { clock, msMax }: { readonly clock: Pick<Clock, "setTimer">; readonly msMax: number },
): Promise<LogPiece | undefined> {
  return new Promise((resolve) => {
    const deliveries: LogPiece["deliveries"][number][] = [];
    let bytes = 0;
    const finish = (otherwise?: LogPiece): void => {
      cancel();
      subscription.close();
      resolve(deliveries.length > 0 ? { deliveries } : otherwise);
    };
    const subscription = log.read(lsn(from), (delivery) => {
      if (delivery.type === "gap") return finish({ ...delivery, deliveries: [] });
      deliveries.push(delivery);
      for (const record of delivery.records) bytes += record.length;
      if (delivery.first + delivery.records.length - 1 >= end || bytes >= bytesMax) finish();
    });
    const cancel = clock.setTimer(msMax, () => finish());
  });
}
