/** The kinds of entries that a stored state can have. */
import { metaPrefix } from "@quipu/tables/meta-entry";
import { closedHoldPrefix, idempotencyPrefix } from "@quipu/tables/retained/retained-entry";
import { CounterMachine } from "../machine/machine.ts";

class OpenMachine extends CounterMachine {
  get tablePrefixes(): readonly number[] {
    return this.state.tables.map(({ prefix }) => prefix);
  }
}

/** Returns the first byte of the keys of each kind. */
export function storeKeyPrefixes(): readonly number[] {
  return [metaPrefix, idempotencyPrefix, closedHoldPrefix, ...new OpenMachine().tablePrefixes];
}
