/** A door that gives its callers the name of a user, for the log (decision 0047). For callers that make one request, as over HTTP. */
import type { Caller, CounterDoor, DoorRequest } from "@quipu/shard";
import { PassingDoor } from "../common/passing-door.ts";
import type { User } from "./rights.ts";

/** The door itself if the server has no users. */
export function namedDoor(door: CounterDoor, { sender }: User): CounterDoor {
  return sender === undefined ? door : new NamedDoor(door, sender);
}

class NamedDoor extends PassingDoor {
  readonly #name: string;

  constructor(door: CounterDoor, name: string) {
    super(door);
    this.#name = name;
  }

  override submit(caller: Caller, tag: number, request: DoorRequest): void {
    caller.user = this.#name;
    super.submit(caller, tag, request);
  }
}
