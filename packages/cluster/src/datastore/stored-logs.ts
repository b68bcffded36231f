/** Reads the log of a shard directly from the datastore, without a replica. The caller first syncs the topology. */
import { type Clock, lsn, withTimeout } from "@quipu/core";
import { type LogDelivery, type Loglet, positionInLog, positionInLoglet } from "@quipu/log";
import type { Datastore } from "./datastore.ts";

/** A log that is missing delivers nothing, so a reader asks for the reason after this time. */
const silenceMs = 2_000;

/** Resolves to the position of the last record. It is 0 if the shard has no log. */
export async function storedEnd({ topology, engine }: Datastore, shard: number): Promise<number> {
  const segment = topology.state.chainOf(shard)?.segments.at(-1);
  if (segment === undefined) return 0;
  const log = await engine.open(segment.parameters);
  try {
    return positionInLog(segment, (await log.tail()).tail - 1);
  } finally {
    await log.close();
  }
}

/**
 * Yields the records above position `after`, up to the end of the log. A gap ends it. Throws LOG_CORRUPT, and the errors
 * of the datastore.
 */
export async function* storedRecords(
  { topology, engine }: Datastore,
  shard: number,
  after: number,
  clock: Pick<Clock, "setTimer">,
): AsyncGenerator<LogDelivery, void> {
  const segments = topology.state.chainOf(shard)?.segments ?? [];
  const beginsAfter = (segments[0]?.base ?? 1) - 1;
  if (after < beginsAfter) return yield { type: "gap", trimmedUpTo: lsn(beginsAfter) };
  for (const segment of segments.filter(({ end = Infinity }) => end > after + 1)) {
    const log = await engine.open(segment.parameters);
    try {
      const { tail } = await log.tail();
      for (let next = positionInLoglet(segment, after) + 1; next < tail;) {
        const delivery = await deliveryFrom(log, next, clock);
        if (delivery.type === "gap")
          return yield { ...delivery, trimmedUpTo: positionInLog(segment, delivery.trimmedUpTo) };
        yield { ...delivery, first: positionInLog(segment, delivery.first) };
        next = delivery.first + delivery.records.length;
      }
    } finally {
      await log.close();
    }
  }
}

async function deliveryFrom(log: Loglet, from: number, clock: Pick<Clock, "setTimer">): Promise<LogDelivery> {
  const delivered = new Promise<LogDelivery>((resolve) => {
    const subscription = log.read(lsn(from), (delivery) => {
      subscription.close();
      resolve(delivery);
    });
  });
  for (;;) {
    const delivery = await withTimeout(clock, silenceMs, delivered);
    if (delivery !== undefined) return delivery;
    await log.tail();
  }
}
