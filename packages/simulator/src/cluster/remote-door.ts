/**
 * The way from a client to a node: requests take time, keep their order, wait in the socket of a paused process, and
 * still arrive when their client has gone away. Replies come back at once.
 */
import type { Lsn, Random } from "@quipu/core";
import type { Caller, DoorRequest, OnceAddRequest, ReplicaDoor } from "@quipu/shard";
import type { CounterMachine } from "@quipu/state";
import type { ProcessLife, Scheduler } from "../scheduler.ts";

export interface RemoteDoorOptions {
  readonly door: ReplicaDoor;
  readonly life: ProcessLife;
  readonly scheduler: Scheduler;
  readonly random: Random;
  readonly latencyUs: number;
}

export class RemoteDoor implements ReplicaDoor {
  readonly #options: RemoteDoorOptions;
  /** Requests of one connection arrive in order, also when a process goes on and finds them all at once. */
  readonly #underWay: (() => void)[] = [];

  constructor(options: RemoteDoorOptions) {
    this.#options = options;
  }

  get life(): ProcessLife {
    return this.#options.life;
  }

  submit(caller: Caller, tag: number, request: DoorRequest<Lsn>): void {
    const { scheduler, life, random, latencyUs, door } = this.#options;
    const copy = copyOf(request);
    this.#underWay.push(() => door.submit(caller, tag, copy));
    scheduler.schedule(random.below(latencyUs + 1), life, () => this.#underWay.shift()?.());
  }

  /** Nobody runs in a paused process. */
  readableNow(): CounterMachine | undefined {
    const { life, door } = this.#options;
    return life.held === undefined ? door.readableNow() : undefined;
  }

  get machine(): CounterMachine {
    return this.#options.door.machine;
  }

  get deliveringLsn(): Lsn {
    return this.#options.door.deliveringLsn;
  }

  get overloaded(): boolean {
    return this.#options.door.overloaded;
  }

  stampNowMs(): number {
    return this.#options.door.stampNowMs();
  }
}

/** As it goes over a network: the buffer that a client wrote it from is used again. */
function copyOf(request: DoorRequest<Lsn>): DoorRequest<Lsn> {
  if (request.type === "add") return { ...request, ...copyOfRange(request) };
  if (request.type !== "onceAdd") return request;
  const { id, add } = request;
  return { ...request, id: copyOfRange(id), add: { ...add, ...copyOfRange(add) } };
}

function copyOfRange({ bytes, start, end }: OnceAddRequest["id"]): OnceAddRequest["id"] {
  return { bytes: bytes.slice(start, end), start: 0, end: end - start };
}
