/**
 * The connection from a client to a node. Requests take time, keep their order, wait in the socket of a paused process,
 * and still arrive after their client has gone. Replies come back at once.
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
  /** The requests in flight. A queue keeps their order, even if a process resumes and finds them all at once. */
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

  /** Returns undefined while the process is paused, because none of its code can run. */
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

/** Copies a request, as a network would, because the client reuses its buffer. */
function copyOf(request: HandlerRequest<Lsn>): HandlerRequest<Lsn> {
  if (request.type === "add") return { ...request, ...copyOfRange(request) };
  if (request.type !== "onceAdd") return request;
  const { id, add } = request;
  return { ...request, id: copyOfRange(id), add: { ...add, ...copyOfRange(add) } };
}

function copyOfRange({ bytes, start, end }: OnceAddRequest["id"]): OnceAddRequest["id"] {
  return { bytes: bytes.slice(start, end), start: 0, end: end - start };
}
