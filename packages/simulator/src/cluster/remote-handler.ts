/**
 * The way from a client to a node: requests take time, keep their order, wait in the socket of a paused process, and
 * still arrive when their client has gone away. Replies come back at once.
 */
import type { Lsn, Random } from "@quipu/core";
import type { Caller, HandlerRequest, OnceAddRequest, ReplicaHandler } from "@quipu/shard";
import type { CounterMachine } from "@quipu/state";
import type { ProcessIncarnation, Scheduler } from "../scheduler.ts";

export interface RemoteHandlerOptions {
  readonly handler: ReplicaHandler;
  readonly incarnation: ProcessIncarnation;
  readonly scheduler: Scheduler;
  readonly random: Random;
  readonly latencyUs: number;
}

export class RemoteHandler implements ReplicaHandler {
  readonly #options: RemoteHandlerOptions;
  /** Requests of one connection arrive in order, also when a process goes on and finds them all at once. */
  readonly #inProgress: (() => void)[] = [];

  constructor(options: RemoteHandlerOptions) {
    this.#options = options;
  }

  get incarnation(): ProcessIncarnation {
    return this.#options.incarnation;
  }

  submit(caller: Caller, tag: number, request: HandlerRequest<Lsn>): void {
    const { scheduler, incarnation, random, latencyUs, handler } = this.#options;
    const copy = copyOf(request);
    this.#inProgress.push(() => handler.submit(caller, tag, copy));
    scheduler.schedule(random.below(latencyUs + 1), incarnation, () => this.#inProgress.shift()?.());
  }

  /** Nobody runs in a paused process. */
  readableNow(): CounterMachine | undefined {
    const { incarnation, handler } = this.#options;
    return incarnation.held === undefined ? handler.readableNow() : undefined;
  }

  get machine(): CounterMachine {
    return this.#options.handler.machine;
  }

  get deliveringLsn(): Lsn {
    return this.#options.handler.deliveringLsn;
  }

  get overloaded(): boolean {
    return this.#options.handler.overloaded;
  }

  stampNowMs(): number {
    return this.#options.handler.stampNowMs();
  }
}

/** As it goes over a network: the buffer that a client wrote it from is used again. */
function copyOf(request: HandlerRequest<Lsn>): HandlerRequest<Lsn> {
  if (request.type === "add") return { ...request, ...copyOfRange(request) };
  if (request.type !== "onceAdd") return request;
  const { id, add } = request;
  return { ...request, id: copyOfRange(id), add: { ...add, ...copyOfRange(add) } };
}

function copyOfRange({ bytes, start, end }: OnceAddRequest["id"]): OnceAddRequest["id"] {
  return { bytes: bytes.slice(start, end), start: 0, end: end - start };
}
