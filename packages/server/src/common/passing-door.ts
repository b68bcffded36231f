/** A door that passes everything on to another one. Doors that change requests extend it. */
import type { Lsn } from "@quipu/core";
import {
  type Caller,
  type CounterDoor,
  type DoorRequest,
  machinesOf,
  type RecordTimes,
  searchElsewhere,
  type SearchResult,
  type ShardSearch,
  type ShardSummary,
  summariesOf,
} from "@quipu/shard";
import type { CounterMachine } from "@quipu/state";

export class PassingDoor implements CounterDoor {
  readonly #door: CounterDoor;

  constructor(door: CounterDoor) {
    this.#door = door;
  }

  submit(caller: Caller, tag: number, request: DoorRequest): void {
    this.#door.submit(caller, tag, request);
  }

  readableNow(): CounterMachine | undefined {
    return this.#door.readableNow();
  }

  get machine(): CounterMachine | undefined {
    return this.#door.machine;
  }

  get machines(): readonly CounterMachine[] {
    return machinesOf(this.#door);
  }

  get summaries(): readonly ShardSummary[] {
    return summariesOf(this.#door);
  }

  searchElsewhere(search: ShardSearch): Promise<readonly SearchResult[]> {
    return searchElsewhere(this.#door, search);
  }

  get deliveringLsn(): Lsn {
    return this.#door.deliveringLsn;
  }

  get deliveringShard(): number {
    return this.#door.deliveringShard ?? 0;
  }

  get deliveringTimes(): RecordTimes | undefined {
    return this.#door.deliveringTimes;
  }

  get overloaded(): boolean {
    return this.#door.overloaded;
  }

  stampNowMs(): number {
    return this.#door.stampNowMs();
  }
}
