/**
 * Whether clients may change something through this node (decision 0048). Closed: another cluster has taken over from this one, or this node is out of its cluster. Parts of transactions that
 * have begun pass, and so do changes of what the cluster knows of itself.
 */
import type { QuipuError } from "@quipu/core";
import { type Command, isRead, isStep, systemDatabase } from "@quipu/state";
import type { HandlerRequest } from "./caller.ts";

/** A part of the node that works on requests which have passed the gate. */
export interface Admitted {
  /** True if a request that came at this monotonic time or before may have no answer yet. */
  owesSince(ms: number): boolean;
}

export class WriteGate {
  /** Each part adds itself for as long as it has such requests. */
  readonly admitted: Set<Admitted> = new Set();
  /** What clients are told since another cluster has taken over. */
  replaced: QuipuError | undefined;
  /** What they are told since this node was taken out of its cluster. Otherwise their changes would wait in vain, and end in doubt. */
  removed: QuipuError | undefined;

  /** Undefined: the gate is open. */
  get refusal(): QuipuError | undefined {
    return this.replaced ?? this.removed;
  }

  /** True if every request that came until the monotonic time `ms` has its answer. If the gate was closed then, no more changes are acknowledged. */
  hasAnsweredUntil(ms: number): boolean {
    return ![...this.admitted].some((part) => part.owesSince(ms));
  }

  /** The same as {@link refusal}, if the request has to stay outside. */
  refusalOf(request: Pick<HandlerRequest, "type"> & { readonly command?: Command }): QuipuError | undefined {
    if (this.refusal === undefined || request.type === "readInOrder" || request.type === "localReply") return undefined;
    const { command } = request;
    return command !== undefined && isOfCluster(command) ? undefined : this.refusal;
  }
}

function isOfCluster(command: Command): boolean {
  if (isStep(command) || command.type === "split") return true;
  if (command.type === "transaction") return command.operations.every(({ database }) => database === systemDatabase);
  return "database" in command && (command.database === systemDatabase || isRead(command));
}
