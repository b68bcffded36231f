/**
 * Proposes the operations that other members forward to this leader. Each member sends an ordered stream of calls, so
 * its operations enter the log once and in call order. The streams belong to one term. They survive the end of the
 * leadership, so that this member can still say what it did not propose: it will never lead in that term again.
 */
import type { MemberId, Term } from "@quipu/consensus";
import type { Forward, ForwardedOperation, ForwardOutcome } from "@quipu/protocol";
import type { OrderedStream } from "../../rpc/mode.ts";
import { type Declined, RpcServer } from "../../rpc/server.ts";
import type { GroupHost } from "./group-host.ts";
import { inputOf, outcomeOf } from "./operation.ts";
import type { GroupSettings } from "./settings.ts";

/** Returns the limits of the stream in which a member forwards its operations. */
export function forwardStream(settings: GroupSettings): OrderedStream<ForwardedOperation> {
  return {
    type: "stream",
    window: settings.forwardWindow,
    windowBytesMax: settings.forwardEarlyBytesMax,
    resendMs: settings.forwardRetryTicks * settings.tickMs,
    resendBytesMax: settings.forwardRetryBytesMax,
    bytesOf,
  };
}

export class ForwardReceiver {
  readonly #host: GroupHost;
  /** The last term in which this member led, and the server of its streams. */
  #led: { readonly term: Term; readonly server: RpcServer<ForwardedOperation, ForwardOutcome> } | undefined;

  constructor(host: GroupHost) {
    this.#host = host;
  }

  /** Must run before the first operation of a term is proposed. */
  onLeadership(): void {
    const { leadership, settings, random, failpoint } = this.#host;
    const { role, term } = leadership;
    if (role !== "leader" || term === this.#led?.term) return;
    const stream = forwardStream(settings);
    const mode = failpoint === "forward-order-ignored" ? { ...stream, type: "calls" as const } : stream;
    this.#led = { term, server: new RpcServer({ mode, random, clientsMax: settings.forwardSendersMax }) };
  }

  /** Must run inside a job. */
  onForward(from: MemberId, { group, term, rpc }: Forward): void {
    // This member knows nothing about other terms, so it does not answer.
    if (term !== this.#led?.term) return;
    // The sender has the same limit: a larger append might not fit the write-ahead log.
    if (rpc.kind === "call" && bytesOf(rpc.body) > this.#host.settings.appendBytesMax) return;
    this.#led.server.receive(from, rpc, {
      send: (response) => this.#host.hub.send(from, { type: "forwardReply", group, rpc: response }),
      execute: (operation, reply) => this.#propose(from, operation, reply),
    });
  }

  get #leads(): boolean {
    const { role, term } = this.#host.leadership;
    return role === "leader" && term === this.#led?.term;
  }

  #propose(from: MemberId, operation: ForwardedOperation, reply: (outcome: ForwardOutcome) => void): Declined | void {
    if (!this.#leads) return "refused";
    if (operation.kind === "append" && this.#host.refusal !== undefined) {
      return reply({ kind: "refused", reason: "overloaded" });
    }
    let declined: Declined | undefined;
    // A core answers a proposal in the same step.
    this.#host.ask(
      (request) => inputOf(operation, request),
      (answer) => {
        const outcome = outcomeOf(answer);
        if (outcome?.kind === "proposed") this.#host.awaits(from, outcome.last);
        if (outcome !== undefined) reply(outcome);
        // A leader drops proposals only while it transfers its leadership, or commits a seal.
        else declined = this.#leads ? "later" : "refused";
      },
    );
    return declined;
  }
}

function bytesOf(operation: ForwardedOperation): number {
  return operation.kind === "seal" ? 0 : operation.records.reduce((sum, record) => sum + record.length, 0);
}
