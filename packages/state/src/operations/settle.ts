/**
 * Q.SETTLE: settles a hold. array [SETTLED | LATE | GONE, new value of each counter or nil if it is gone] | error,
 * which leaves the hold unchanged.
 */
import { readFlag, readKeys, writeFlag, writeKeys } from "../common/codec-fields.ts";
import type { Settle } from "../holds/commands.ts";
import { settleHold } from "../holds/settle-hold.ts";
import { readWritable, writeWritable } from "../holds/writable.ts";
import { readPlaces, writePlaces } from "../tables/holds/hold.ts";
import { readAmounts, takeAmounts, writeAmounts } from "./hold.ts";
import { readName, writeName, type WriteKind } from "./kind.ts";

export const settle: WriteKind<Settle> = {
  type: "settle",
  opcode: 41,
  level: 1,
  mode: "write",
  on: "anything",
  keys({ key, amounts, counters }, take) {
    take(key);
    takeAmounts(amounts ?? [], take);
    for (const counter of counters) take(counter, "add");
  },
  impliedKeys({ holds }, { database, key, amounts }, take) {
    const id = amounts === null ? holds.find(database, key) : -1;
    if (id >= 0 && holds.hasContent(id)) for (const amount of holds.content(id).amounts) take(amount.key);
  },
  growsOnly: () => true,
  write(writer, operation) {
    writeName(writer, operation);
    writeFlag(writer, operation.amounts !== null);
    if (operation.amounts !== null) writeAmounts(writer, operation.amounts);
    writeKeys(writer, operation.counters);
    writePlaces(writer, operation.places);
    writer.varint(operation.parts);
    writeWritable(writer, operation);
  },
  read(reader) {
    const { database, key } = readName(reader);
    const amounts = readFlag(reader) ? readAmounts(reader) : null;
    const counters = readKeys(reader);
    const places = readPlaces(reader);
    const parts = reader.varint();
    return { type: "settle", database, key, amounts, counters, places, parts, ...readWritable(reader) };
  },
  apply: settleHold,
};
