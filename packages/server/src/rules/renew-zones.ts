/** Renews the time zone offsets that are stored in rules, years before they run out. */
import { machinesOf, presentMsOf } from "@quipu/shard";
import type { Rule } from "@quipu/state";
import { changeRules } from "./change-rules.ts";
import type { RulesPort } from "./finish-rules.ts";
import { renewedWindow } from "./window-words.ts";

/** Renews the offsets. Does nothing if those of all rules reach far enough. */
export async function renewZones(port: RulesPort): Promise<void> {
  const nowMs = presentMsOf(port.replica);
  const renewed = (rule: Rule): Rule => {
    const { window: present = null } = rule;
    const window = present === null ? undefined : renewedWindow(present, nowMs);
    return window === undefined ? rule : { ...rule, window };
  };
  const rules = machinesOf(port.replica)[0]?.rules.list.rules ?? [];
  const databases = new Set(rules.filter((rule) => renewed(rule) !== rule).map(({ database }) => database));
  for (const database of databases) {
    await changeRules(port, { database, change: (present) => present.map(renewed), force: true });
  }
}
