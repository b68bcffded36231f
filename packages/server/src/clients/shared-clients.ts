/** What all ports of a process share, so that the limits apply to all clients together. */
import type { Clock } from "@quipu/core";
import type { Configuration } from "../config/settings.ts";
import type { Log } from "../log.ts";
import { Turns } from "../resp/turns.ts";
import { ClientMemory } from "./client-memory.ts";
import { ClientSlots, clientsMaxWithin, descriptorLimit } from "./client-slots.ts";

export interface SharedClients {
  readonly memory: ClientMemory;
  readonly slots: ClientSlots;
  readonly turns: Turns;
}

/** Minimum time between two log lines about disconnected clients. */
const evictionLogMs = 10_000;

/** As many as are wanted, or as the process can open files for. */
export function possibleClients(wanted: number, { cell }: Configuration, log: Log): number {
  const descriptors = descriptorLimit();
  const clientsMax = clientsMaxWithin(wanted, descriptors, cell !== undefined);
  if (clientsMax < wanted) {
    log.warn(
      { clientsMax, wanted, descriptors },
      "the limit on open files allows fewer clients than --max-clients: raise it (ulimit -n)",
    );
  }
  return clientsMax;
}

export function shareClients(configuration: Configuration, log: Log, clock: Clock): SharedClients {
  const clientsMax = possibleClients(configuration.clientsMax, configuration, log);
  const memory = new ClientMemory(configuration.clientMemoryBytes);
  let lastLogMs = -Infinity;
  memory.onEviction = (heldBytes) => {
    if (clock.monotonicMs() - lastLogMs < evictionLogMs) return;
    lastLogMs = clock.monotonicMs();
    const { bytesMax, evictions } = memory;
    log.warn(
      { heldBytes, bytesMax, evictions },
      "clients used too much memory (--client-memory-mebibytes): disconnected the one that used most",
    );
  };
  return { memory, slots: new ClientSlots(clientsMax), turns: new Turns(clock) };
}
