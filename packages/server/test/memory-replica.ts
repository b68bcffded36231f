/** A replica on the memory engine, with the real state machine and without a disk. */
import { type Clock, lsn } from "@quipu/core";
import { memoryEngine, type VirtualLog } from "@quipu/log";
import { Replica } from "@quipu/shard";
import { CounterMachine } from "@quipu/state";
import { NodeClock } from "../src/ports/node-clock.ts";

export async function memoryReplica(clock: Clock = new NodeClock()): Promise<Replica> {
  const engine = memoryEngine();
  const loglet = await engine.open(await engine.prepare());
  const chain = { version: 1, segments: [{ base: lsn(1), engine: "memory", parameters: "" }] };
  const log: VirtualLog = {
    append: (records) => loglet.append(records),
    tail: () => loglet.tail(),
    tailNow: () => loglet.tailNow?.(),
    read: (from, onDelivery) => loglet.read(from, onDelivery),
    trim: (upTo) => loglet.trim(upTo),
    chain: () => chain,
    reconfigure: () => Promise.resolve(chain),
    finishSealedChain: () => Promise.resolve(),
    dropTrimmed: () => Promise.resolve(),
    wearsOut: () => false,
    close: () => loglet.close(),
  };
  const replica = new Replica({
    log,
    machine: new CounterMachine(),
    clock,
    identity: { node: 1, incarnation: 1 },
    onFatal: (error) => {
      throw error;
    },
  });
  await replica.start();
  return replica;
}
