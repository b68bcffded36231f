/** Logs each refusal once instead of at every attempt, because a refused node retries all the time. */
import type { Clock } from "@quipu/core";
import type { Log } from "../process/log.ts";
import { refusalLogMs, refusalsRememberedMax } from "./limits.ts";

export interface Refusal {
  /** Host of the other side, with its port if this node connected to it. */
  readonly address: string;
  /** The name of the other node. Undefined if the connection ended before the node sent it. */
  readonly name: string | undefined;
  readonly reason: string;
}

export class RefusalLog {
  readonly #log: Log;
  readonly #clock: Clock;
  readonly #remembered = new Map<string, { readonly atMs: number; repeats: number }>();

  constructor(log: Log, clock: Clock) {
    this.#log = log;
    this.#clock = clock;
  }

  warn(what: string, { address, name, reason }: Refusal): void {
    const key = `${what} ${address} ${name ?? ""} ${reason}`;
    const nowMs = this.#clock.monotonicMs();
    const known = this.#remembered.get(key);
    if (known !== undefined && nowMs - known.atMs < refusalLogMs) {
      known.repeats++;
      return;
    }
    if (this.#remembered.size >= refusalsRememberedMax) {
      for (const [other, { atMs }] of this.#remembered)
        if (nowMs - atMs >= refusalLogMs) this.#remembered.delete(other);
      if (this.#remembered.size >= refusalsRememberedMax) return;
    }
    this.#remembered.set(key, { atMs: nowMs, repeats: 0 });
    const repeats = known === undefined || known.repeats === 0 ? {} : { repeats: known.repeats };
    this.#log.warn({ address, ...(name === undefined ? {} : { peer: name }), reason, ...repeats }, what);
  }
}
