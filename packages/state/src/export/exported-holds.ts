/** Gives holds the form that they have in an export, in which no entry depends on a log or on how slots are grouped. */
import { lsn, stringOfBytes } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { positionText } from "@quipu/tables/common/keys";
import { textOutcome } from "@quipu/tables/common/outcome";
import { type HoldContent, type Portion, spreadHold } from "@quipu/tables/holds/hold";
import { planHoldOf } from "@quipu/tables/holds/pass";
import { exportedMark, type SlotEntryOf } from "../dump/entries.ts";

export function isInOneSlot(name: Uint8Array, { amounts }: HoldContent): boolean {
  return amounts.every(({ key }) => keySlot(key) === keySlot(name));
}

export function exportedContent(content: HoldContent): HoldContent {
  const marked = <Each extends Portion>(portion: Each): Each => ({ ...portion, mark: exportedMark(portion.mark) });
  const amounts = content.amounts.map(({ stream, ...amount }) => ({
    ...marked(amount),
    stream: stream && { ...stream, later: stream.later.map(marked) },
  }));
  return { ...content, amounts };
}

/** Returns the entries of an open hold: one for each slot, as after splits between all of them. The primary is first. */
export function exportedHolds(hold: Omit<SlotEntryOf<"hold">, "type">): readonly SlotEntryOf<"hold">[] {
  const content = exportedContent(hold.content);
  const key = planHoldOf(hold.key) === "reserve" ? withExportedMark(hold.key) : hold.key;
  const entries = isInOneSlot(key, content) ? [{ name: key, content }] : spreadHold(key, content);
  return entries.map((each) => ({ ...hold, type: "hold", key: each.name, content: each.content }));
}

/** The name of a reserve ends with the mark of its period. */
function withExportedMark(name: Uint8Array): Uint8Array {
  const renamed = stringOfBytes(name).replace(/(\d+)-(\d+)$/, (_, record: string, index: string) => {
    const mark = exportedMark({ lsn: lsn(Number(record)), index: Number(index) });
    return positionText(mark.lsn, mark.index);
  });
  return textOutcome(renamed).value;
}
