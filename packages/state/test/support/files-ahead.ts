/** Applies records with all retained entries in files, and fails if a lookup was not read ahead. */
import { invariant, type Lsn, stringOfBytes } from "@quipu/core";
import { eachEntry, EntryCursor } from "@quipu/tables/common/store-entry";
import { RetainedCounts } from "@quipu/tables/retained/retained-entry";
import type { RetainedFile, RetainedTable } from "@quipu/tables/retained/retained-table";
import type { CounterMachine } from "../../src/machine/machine.ts";

/** A file without a filter, so that every lookup gets to it. Its lookups never end: the test needs only their keys. */
class ListeningFile implements RetainedFile {
  readonly entries = 0;
  readonly counts = new RetainedCounts();
  readonly byKey: Map<string, EntryCursor>;
  readonly #started = new Set<string>();

  constructor(previous: ListeningFile | undefined) {
    this.byKey = previous?.byKey ?? new Map<string, EntryCursor>();
  }

  mayHave = (): boolean => true;
  shareOf = (): number => 1;
  blockBytesOf = (): number => 1;

  find(key: Uint8Array): Promise<undefined> {
    this.#started.add(stringOfBytes(key));
    return new Promise(() => undefined);
  }

  findNow(key: Uint8Array): EntryCursor | undefined {
    invariant(this.#started.has(stringOfBytes(key)), `${JSON.stringify(stringOfBytes(key))} was not read ahead`);
    return this.byKey.get(stringOfBytes(key));
  }
}

export function applyFromFiles(machine: CounterMachine, position: Lsn, record: Uint8Array): void {
  const retained = machine.retained as RetainedTable;
  const [file, memtables] = [new ListeningFile(retained.files[0] as ListeningFile | undefined), retained.freeze()];
  for (const { bytes } of memtables) {
    eachEntry(bytes, ({ key, start, end }) => {
      const entry = new EntryCursor();
      entry.moveTo(bytes, start, end);
      file.byKey.set(stringOfBytes(key), entry);
    });
  }
  retained.setFiles([file], 0, memtables);
  void machine.readAhead([record], 0);
  machine.apply(position, record);
}
