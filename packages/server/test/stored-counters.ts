/** Fills a state store without a server. */
import { lsn } from "@quipu/core";
import { type CounterMachine, RecordBuilder } from "@quipu/state";
import { type Checkpoint, type StateStore, writeCheckpoint } from "@quipu/store";
import { add } from "@quipu/testkit/fixtures/written-cluster";

/** Adds 1 to `count` counters, to the first with an idempotency key, and writes a checkpoint of shard 0. */
export async function storeCounters(store: StateStore, machine: CounterMachine, count: number): Promise<Checkpoint> {
  const [builder, number] = [new RecordBuilder(), machine.appliedLsn + 1];
  const once = {
    id: Buffer.from(`order ${number}`),
    retentionMs: 86_400_000,
    bornAtMs: null,
    forgetsRefusals: true,
  } as const;
  builder.command({
    type: "once",
    ...once,
    command: { type: "add", database: 0, key: Buffer.from("key 0"), delta: 1 },
  });
  for (let i = 1; i < count; i++) builder.command(add(`key ${i}`.padEnd(200), 1));
  machine.apply(lsn(number), builder.finish({ node: 1, incarnation: 1, number }, number * 1_000));
  await writeCheckpoint(store, 0, machine);
  return (await store.manifest(0)) as Checkpoint;
}
