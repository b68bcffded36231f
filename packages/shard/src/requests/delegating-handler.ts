/** A request handler that delegates everything to another one. Handlers that change requests extend it. */
import type { Lsn } from "@quipu/core";
import type { CounterMachine } from "@quipu/state";
import {
  type Caller,
  type HandlerRequest,
  machinesOf,
  type RequestHandler,
  type ShardSummary,
  summariesOf,
} from "./caller.ts";
import { searchElsewhere, type SearchResult, type ShardSearch } from "./shard-search.ts";
import type { RecordTimes } from "./write-times.ts";

export class DelegatingHandler implements RequestHandler {
  protected handler: RequestHandler;

  constructor(handler: RequestHandler) {
    this.handler = handler;
  }

  submit(caller: Caller, tag: number, request: HandlerRequest): void {
    this.handler.submit(caller, tag, request);
  }

  readableNow(): CounterMachine | undefined {
    return this.handler.readableNow();
  }

  get machine(): CounterMachine | undefined {
    return this.handler.machine;
  }

  get machines(): readonly CounterMachine[] {
    return machinesOf(this.handler);
  }

  get mapEpoch(): number | undefined {
    return this.handler.mapEpoch;
  }

  get summaries(): readonly ShardSummary[] {
    return summariesOf(this.handler);
  }

  searchElsewhere(search: ShardSearch): Promise<readonly SearchResult[]> {
    return searchElsewhere(this.handler, search);
  }

  get deliveringLsn(): Lsn {
    return this.handler.deliveringLsn;
  }

  get deliveringShard(): number {
    return this.handler.deliveringShard ?? 0;
  }

  get deliveringTimes(): RecordTimes | undefined {
    return this.handler.deliveringTimes;
  }

  get overloaded(): boolean {
    return this.handler.overloaded;
  }

  stampNowMs(): number {
    return this.handler.stampNowMs();
  }
}
