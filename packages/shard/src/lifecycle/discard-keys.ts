/** Frees the memory of a state that is not served any more (docs/design/sharding.md#memory). */
import type { CounterMachine } from "@quipu/state";
import type { ShardOptions } from "./shard-options.ts";

type Options = Pick<ShardOptions, "gate" | "clock">;

/**
 * True if another state may not fit beside this one. The node counts the memory of a stopped replica as free, and the next
 * state may be larger.
 */
export function isTight(machine: CounterMachine, { gate }: Options): boolean {
  return 3 * machine.memoryBytes > (gate?.resources.room.memory?.copyBytesMax ?? Infinity);
}

/** Gives up the machine's keys, a part in each turn of the event loop. */
export async function discardKeys(machine: CounterMachine, options: Options): Promise<void> {
  const wasTight = isTight(machine, options);
  const steps = machine.discardKeys();
  while (steps.next().done !== true) await new Promise<void>((resolve) => options.clock.endOfTurn(resolve));
  if (wasTight) options.gate?.resources.collectGarbage?.();
}
