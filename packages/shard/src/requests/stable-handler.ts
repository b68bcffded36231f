/**
 * A stable request handler that delegates to the shard's present replica. A replica that has stopped keeps refusing
 * requests, in order, until its successor serves.
 */
import type { Lsn, QuipuError } from "@quipu/core";
import type { CounterMachine } from "@quipu/state";
import {
  type Caller,
  type RequestHandler,
  type HandlerRequest,
  machinesOf,
  type ReplicaHandler,
  type ShardSummary,
  summariesOf,
} from "./caller.ts";
import { searchElsewhere, type SearchResult, type ShardSearch } from "./shard-search.ts";
import type { RecordTimes } from "./write-times.ts";

export class StableHandler<Target extends RequestHandler = ReplicaHandler> implements RequestHandler {
  /** The last replica that has served; undefined before the first. */
  target: Target | undefined;
  readonly #machine: () => CounterMachine;
  readonly #lsn: () => Lsn;
  readonly #refusal: () => QuipuError;

  /** The arguments provide the answers while there is no replica yet. */
  constructor(machine: () => CounterMachine, position: () => Lsn, refusal: () => QuipuError) {
    this.#machine = machine;
    this.#lsn = position;
    this.#refusal = refusal;
  }

  submit(caller: Caller, tag: number, request: HandlerRequest<Lsn>): void {
    if (this.target !== undefined) return this.target.submit(caller, tag, request);
    if (request.type === "localReply") caller.localReply(tag);
    else caller.fail(tag, this.#refusal());
    caller.flush();
  }

  readableNow(): CounterMachine | undefined {
    return this.target?.readableNow();
  }

  get machine(): Target["machine"] | CounterMachine {
    return this.target === undefined ? this.#machine() : this.target.machine;
  }

  get machines(): readonly CounterMachine[] {
    return machinesOf(this.target ?? { machine: this.#machine() });
  }

  get mapEpoch(): number | undefined {
    return this.target?.mapEpoch;
  }

  get summaries(): readonly ShardSummary[] {
    return summariesOf(this.target ?? { machine: this.#machine() });
  }

  searchElsewhere(search: ShardSearch): Promise<readonly SearchResult[]> {
    return searchElsewhere(this.target ?? {}, search);
  }

  get deliveringLsn(): Lsn {
    return this.target?.deliveringLsn ?? this.#lsn();
  }

  get deliveringShard(): number {
    return this.target?.deliveringShard ?? 0;
  }

  get deliveringTimes(): RecordTimes | undefined {
    return this.target?.deliveringTimes;
  }

  get overloaded(): boolean {
    return this.target?.overloaded ?? true;
  }

  stampNowMs(): number {
    return this.target?.stampNowMs() ?? this.#machine().logTimeMs;
  }
}
