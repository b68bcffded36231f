/** Counts hits through the SDK: for each hit, adds 1 for each field. Many additions are in progress at a time. */
import { Window } from "@quipu/connectors/common/in-flight-window";
import type { Client } from "quipudb-client";
import type { Hit, HitField } from "./parser.ts";
import { counterKey } from "./tally.ts";

export interface CountHitsOptions {
  readonly client: Pick<Client, "counter">;
  readonly hits: Iterable<Hit> | AsyncIterable<Hit>;
  readonly fields: readonly HitField[];
  readonly prefix: string;
  /** Maximum number of additions in progress. */
  readonly addsOpenMax?: number;
  /** Called with the number of hits that are acknowledged in every field. */
  readonly onProgress?: (hits: number) => void;
}

/** Enough to fill the SDK's batches, and far below its own limit of 65,536. */
const addsOpenMaxDefault = 16_384;

/** Resolves to the number of hits when every addition is acknowledged. Rejects with the first error. */
export async function countHits(options: CountHitsOptions): Promise<number> {
  const window = new Window(options.addsOpenMax ?? addsOpenMaxDefault);
  const fieldCount = options.fields.length;
  let hits = 0;
  let acknowledgedAdds = 0;
  const acknowledged = (): void => {
    acknowledgedAdds += 1;
    if (acknowledgedAdds % fieldCount === 0) options.onProgress?.(acknowledgedAdds / fieldCount);
  };
  for await (const hit of options.hits) {
    hits += 1;
    for (const field of options.fields) {
      if (!window.hasRoom) await window.room();
      const counter = options.client.counter(counterKey(options.prefix, field, hit[field]));
      window.add(counter.add(1).then(acknowledged));
    }
  }
  await window.empty();
  return hits;
}
