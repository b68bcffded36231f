/** Sends the clients of a node that has stepped aside to the others (docs/design/health.md). */
import type { Clock } from "@quipu/core";
import type { KeyEvents, WriteGate } from "@quipu/shard";
import type { RespServer } from "../resp/resp-server.ts";
import type { RespServers } from "./resp-servers.ts";

export interface ServedClients {
  readonly resp: Pick<RespServers, "endConnections">;
  readonly servers: readonly Pick<RespServer, "dropConnections">[];
  readonly events: KeyEvents;
  readonly gate: WriteGate;
  readonly clock: Clock;
}

/** A change that is unanswered after this time waits for a part that hangs. Its client should not wait for the deadline. */
const answerMsMax = 2_000;

export function endClients({ resp, servers, events, gate, clock }: ServedClients): void {
  const [{ aside }, sinceMs] = [gate, clock.monotonicMs()];
  resp.endConnections();
  if (aside !== undefined) events.close(aside);
  const dropStuck = (): void => {
    if (gate.aside === undefined || gate.hasAnsweredUntil(sinceMs)) return;
    for (const server of servers) server.dropConnections();
  };
  clock.setTimer(answerMsMax, dropStuck);
}
