/**
 * TTL, PTTL (remaining), EXPIRETIME, PEXPIRETIME (absolute): integer ms or s; -2 no key, -1 no expiry. Seconds round as
 * Redis rounds them: half up.
 */
import { codec } from "@quipu/core";
import { findForRead } from "../access/overdue.ts";
import { keyFields } from "../common/codec-fields.ts";
import type { KeyName } from "../common/keys.ts";
import { integer } from "../common/outcomes.ts";
import { expiresAt } from "../tables/rules/window-entry.ts";
import { oneKey, type ReadKind } from "./kind.ts";

export interface TimeToLive extends KeyName {
  readonly type: "timeToLive";
  readonly unit: "ms" | "s";
  readonly absolute: boolean;
}

const noKey = -2;
const noExpiry = -1;

export const timeToLive: ReadKind<TimeToLive> = {
  opcode: 68,
  level: 1,
  mode: "read",
  on: "anything",
  keys: oneKey,
  encoding: { ...keyFields, unit: codec.oneOf(["ms", "s"]), absolute: codec.flag },
  evaluate(state, { database, key, unit, absolute }, _, nowMs) {
    const id = findForRead(state, database, key);
    if (id < 0) return integer(noKey);
    const timeMs = expiresAt(state, id);
    if (timeMs < 0) return integer(noExpiry);
    // An expired key may still exist until the next record, or while it has an intent. Its remaining time is then 0,
    // because negative numbers have other meanings.
    const ms = absolute ? timeMs : Math.max(0, timeMs - nowMs);
    return integer(unit === "ms" ? ms : Math.floor((ms + 500) / 1000));
  },
  hits: (outcome) => (outcome.type === "integer" && outcome.value === noKey ? 0 : 1),
};
