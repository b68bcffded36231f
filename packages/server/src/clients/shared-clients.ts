/** The client limits that all ports of a process share, so that they apply to all clients together. */
import type { Clock } from "@quipu/core";
import { ClientMemory } from "@quipu/platform/connections/client-memory";
import { ClientSlots, clientsMaxWithin, descriptorLimit } from "@quipu/platform/connections/client-slots";
import { UnauthenticatedConnections } from "@quipu/platform/connections/unauthenticated";
import type { Log } from "@quipu/platform/process/log";
import { RareWarning } from "@quipu/platform/process/rare-warning";
import { Turns } from "../common/turns.ts";
import type { Configuration } from "../config/settings.ts";

export interface SharedClients {
  readonly memory: ClientMemory;
  readonly slots: ClientSlots;
  readonly turns: Turns;
}

/** Returns the client limit: `wanted`, or fewer if the process cannot open that many files. */
export function possibleClients(wanted: number, { cluster }: Configuration, log: Log): number {
  const descriptors = descriptorLimit();
  const clientsMax = clientsMaxWithin(wanted, descriptors, cluster !== undefined);
  if (clientsMax < wanted) {
    log.warn(
      { clientsMax, wanted, descriptors },
      "the open file limit allows fewer clients than --max-clients; raise it with ulimit -n",
    );
  }
  return clientsMax;
}

/** Creates the shared limits. `isLoading` is true while the node cannot check logins, so that clients have to wait. */
export function shareClients(
  configuration: Configuration,
  log: Log,
  clock: Clock,
  isLoading: () => boolean = () => false,
): SharedClients {
  const { maxClients, clientMemoryMebibytes } = configuration;
  const clientsMax = possibleClients(maxClients, configuration, log);
  const text =
    "clients used too much memory (--client-memory-mebibytes); disconnected a client of the user that used the most";
  const eviction = new RareWarning(log, clock, text);
  const memory: ClientMemory = new ClientMemory(
    clientMemoryMebibytes && clientMemoryMebibytes * 1024 * 1024,
    (heldBytes) => eviction.warn({ heldBytes, bytesMax: memory.bytesMax, evictions: memory.evictions }),
  );
  const unauthenticated = new UnauthenticatedConnections({ clock, isSuspended: isLoading });
  return { memory, slots: new ClientSlots(clientsMax, unauthenticated), turns: new Turns(clock) };
}
