/** Sends the clients of a node that has stepped aside to the others (docs/design/health.md). */
import type { Clock } from "@quipu/core";
import type { KeyEvents, WriteGate } from "@quipu/shard";
import type { RespServer } from "../resp/resp-server.ts";

interface ServedClients {
  readonly servers: readonly Pick<RespServer, "endClients">[];
  readonly events: KeyEvents;
  readonly gate: WriteGate;
  readonly clock: Clock;
}

/** A request that is unanswered after this time waits for a part that hangs. Its client should not wait for the deadline. */
const answerMsMax = 2_000;

export function endClientsWhenAside({ servers, events, gate, clock }: ServedClients): void {
  gate.onClose((reason) => {
    if (reason !== "sick" && reason !== "full") return;
    const drops = servers.map((server) => server.endClients());
    if (gate.aside !== undefined) events.close(gate.aside);
    clock.setTimer(answerMsMax, () => {
      if (gate.aside !== undefined) for (const drop of drops) drop();
    });
  });
}
