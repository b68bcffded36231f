/** Reads a log in pieces: by itself it delivers as fast as it can, also to readers that are slow. */
import { type Clock, lsn, type Lsn } from "@quipu/core";
import type { LogDelivery, VirtualLog } from "@quipu/log";

export interface LogPiece {
  /** At least one, unless something was trimmed. The last one may go beyond the end. */
  readonly deliveries: readonly Extract<LogDelivery, { readonly type: "records" }>[];
  /** The log begins after this position. */
  readonly trimmedUpTo?: Lsn;
}

/**
 * From position `from` on, which has been written, up to `end` or until it has `bytesMax`. Resolves to undefined if the log delivers nothing in
 * `msMax`: it may have been closed, because the replica has moved.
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
      if (delivery.type === "gap") return finish({ deliveries: [], trimmedUpTo: delivery.trimmedUpTo });
      deliveries.push(delivery);
      for (const record of delivery.records) bytes += record.length;
      if (delivery.first + delivery.records.length - 1 >= end || bytes >= bytesMax) finish();
    });
    const cancel = clock.setTimer(msMax, () => finish());
  });
}
