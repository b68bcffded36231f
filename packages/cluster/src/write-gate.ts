/**
 * Whether clients may change something through this node (decision 0048). Closed: another cell has taken over from this one, or this node is out of its cell. Parts of transactions that
 * have begun pass, and so do changes of what the cell knows of itself.
 */
import type { QuipuError } from "@quipu/core";
import { type Command, isRead, isStep, systemDatabase } from "@quipu/counters";
import type { DoorRequest } from "./caller.ts";

export class WriteGate {
  /** What clients are told since another cell has taken over. */
  replaced: QuipuError | undefined;
  /** What they are told since this node was taken out of its cell. Otherwise their changes would wait in vain, and end in doubt. */
  removed: QuipuError | undefined;

  /** Undefined: the gate is open. */
  get refusal(): QuipuError | undefined {
    return this.replaced ?? this.removed;
  }

  /** The same, if the request has to stay outside. */
  refusalOf(request: Pick<DoorRequest, "type"> & { readonly command?: Command }): QuipuError | undefined {
    if (this.refusal === undefined || request.type === "readInOrder" || request.type === "ride") return undefined;
    const { command } = request;
    return command !== undefined && isOfCell(command) ? undefined : this.refusal;
  }
}

function isOfCell(command: Command): boolean {
  if (isStep(command) || command.type === "split") return true;
  if (command.type === "transaction") return command.operations.every(({ database }) => database === systemDatabase);
  return "database" in command && (command.database === systemDatabase || isRead(command));
}
