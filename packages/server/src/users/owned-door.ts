/** A door that makes idempotency keys, sessions and loaded scripts those of its user, so that no other user can reach them (decision 0077). */
import type { Caller, CounterDoor, DoorRequest } from "@quipu/shard";
import { type Operation, operationsOf, ownedId } from "@quipu/state";
import { PassingDoor } from "../common/passing-door.ts";
import type { User } from "./rights.ts";
import { withOperations } from "./ruled-door.ts";

/** The door itself for the user admin, and on a server without users. */
export function ownedDoor(door: CounterDoor, { owner }: User): CounterDoor {
  return owner === undefined ? door : new OwnedDoor(door, owner);
}

function isLoad(operation: Operation): operation is Extract<Operation, { readonly type: "loadScript" }> {
  return operation.type === "loadScript" && operation.script !== null;
}

class OwnedDoor extends PassingDoor {
  readonly #owner: string;

  constructor(door: CounterDoor, owner: string) {
    super(door);
    this.#owner = owner;
  }

  override submit(caller: Caller, tag: number, request: DoorRequest): void {
    super.submit(caller, tag, this.#owned(request));
  }

  #owned(request: DoorRequest): DoorRequest {
    const owner = this.#owner;
    if (request.type === "onceAdd") {
      const { id, retentionMs, bornAtMs, add } = request;
      const bytes = ownedId(owner, id.bytes.subarray(id.start, id.end));
      return { type: "onceAdd", id: { bytes, start: 0, end: bytes.length }, retentionMs, bornAtMs, add };
    }
    if (request.type !== "write") return request;
    const { command } = operationsOf(request.command).some(isLoad)
      ? withOperations(request, (each) => (isLoad(each) ? { ...each, owner } : each))
      : request;
    if (command.type === "once") return { type: "write", command: { ...command, id: ownedId(owner, command.id) } };
    if (command.type !== "session") return { type: "write", command };
    return { type: "write", command: { ...command, session: ownedId(owner, command.session) } };
  }
}
