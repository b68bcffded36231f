/** Describes the table of intents, which is not stored or hashed, so that tests can compare it between replicas. */
import { keyText } from "@quipu/tables/common/keys";
import type { KeyIntents } from "@quipu/tables/storage/intents";
import type { CounterMachine } from "../machine/machine.ts";

/** Returns a sorted line for each key, with the mode of its owners and its queue. */
export function intentLines(machine: CounterMachine): readonly string[] {
  const { intents } = machine["state"];
  return [intents.everything, ...intents.all()].map(lineOf).sort();
}

/** Returns the highest number of prepared commands on holds that share one counter. */
export function holdsSharingCounter(machine: CounterMachine): number {
  const counts = new Map<string, number>();
  for (const { slots } of machine["state"].branches.all()) {
    for (const { mode, database, key } of slots.flatMap(({ reservations }) => reservations)) {
      const text = keyText(database, key);
      if (mode === "held") counts.set(text, (counts.get(text) ?? 0) + 1);
    }
  }
  return Math.max(0, ...counts.values());
}

function lineOf(intent: KeyIntents): string {
  const words = [
    intent.id < 0 ? "everything" : keyText(intent.database, intent.key),
    intent.isOwned ? intent.mode : "free",
  ];
  for (let ticket = intent.first; ticket !== undefined; ticket = ticket.next) {
    const { lsn, command } = ticket.waiting.fields;
    words.push(`${lsn}/${command}:${ticket.mode}`);
  }
  return words.join(" ");
}
