/** The names that Redis gives to changes of keys in its notifications. */
import type { ChangeEvent } from "@quipu/shard";

type ChangedBy = NonNullable<ChangeEvent["changedBy"]>;

const ofValues: Readonly<Partial<Record<ChangedBy, string>>> = {
  add: "incrby",
  addWithin: "incrby",
  settle: "incrby",
  addDecimal: "incrbyfloat",
  append: "append",
  expire: "expire",
  getAndExpire: "expire",
  persist: "persist",
  rename: "rename_to",
};

const ofHashes: Readonly<Partial<Record<ChangedBy, string>>> = {
  add: "hincrby",
  addDecimal: "hincrbyfloat",
  delete: "hdel",
  expire: "expire",
  persist: "persist",
  rename: "rename_to",
};

/** Returns the notification names of a change. Usually there is one; `SET … PX` has two. */
export function notificationWords(event: ChangeEvent): readonly string[] {
  return event.value !== null && event.changedBy === "setWithEnd" ? ["set", "expire"] : [wordOf(event)];
}

function wordOf({ value, changedBy = "unknown" }: ChangeEvent): string {
  if (value === null) return changedBy === "end" ? "expired" : changedBy === "rename" ? "rename_from" : "del";
  return value === "hash" ? (ofHashes[changedBy] ?? "hset") : (ofValues[changedBy] ?? "set");
}
