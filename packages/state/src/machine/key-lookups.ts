/**
 * Counts reads that found their key and reads that did not, for INFO. Reads in records do not count, because every
 * replica executes them.
 */
import type { OutcomeValue } from "../common/outcome.ts";
import { lookupsOf, type ReadOperation } from "../operations/operations.ts";

export class KeyLookups {
  hits = 0;
  misses = 0;

  count(operation: ReadOperation, outcome: OutcomeValue): void {
    const { hits, keys } = lookupsOf(operation, outcome);
    this.hits += hits;
    this.misses += keys - hits;
  }

  reset(): void {
    this.hits = 0;
    this.misses = 0;
  }
}
