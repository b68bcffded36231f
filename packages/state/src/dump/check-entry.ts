/** Checks an entry of a complete export. The file may have been edited, and no later command may stumble over it. */
import { int64FromBigInt, stringOfBytes } from "@quipu/core";
import { keySlot, slotCount } from "@quipu/routing";
import { isCustomerName } from "@quipu/tables/common/customer-name";
import { fieldStartOf } from "@quipu/tables/common/field-name";
import { keyText } from "@quipu/tables/common/keys";
import { grantLimits, type MachineLimits } from "@quipu/tables/common/limits";
import { ownerBytesMax, ownerBytesOf } from "@quipu/tables/common/owners";
import { compareBytes } from "@quipu/tables/common/store-key";
import { type Grant, sumLeft } from "@quipu/tables/counters/grant-list";
import {
  bookedOf,
  type HeldAmount,
  type HoldContent,
  idOfPart,
  partMark,
  portionsOf,
  type Spread,
} from "@quipu/tables/holds/hold";
import { decodePass, planHoldOf } from "@quipu/tables/holds/pass";
import { isEmptyRule, type KeyRule } from "@quipu/tables/rules/key-rule";
import { isWarningLevel } from "@quipu/tables/rules/warning-level";
import { timeMsMax } from "@quipu/tables/rules/window";
import { faultOfPass, type SlotEntry } from "./entries.ts";

export function isValidEntry(limits: MachineLimits, entry: SlotEntry): boolean {
  const fits = (key: Uint8Array, value?: unknown): boolean =>
    key.length <= limits.keyBytesMax && !(value instanceof Uint8Array && value.length > limits.valueBytesMax);
  switch (entry.type) {
    case "key": {
      const isInteger = entry.value !== null && typeof entry.value !== "object";
      const needsInteger = entry.grants.length > 0 || entry.mark !== null;
      return (
        fits(entry.key, entry.value) &&
        (isInteger || !needsInteger) &&
        entry.mark?.lsn !== 0 &&
        areValidGrants(entry.grants)
      );
    }
    case "field":
      return fits(entry.key, entry.value) && fieldStartOf(entry.key.length) + entry.field.length <= limits.keyBytesMax;
    case "members":
      return fits(entry.key) && entry.members.every(({ member }) => member.length <= limits.memberBytesMax);
    case "keyRule": {
      const { warnBelow, warnAbove } = entry.rule as KeyRule;
      const isRule = !isEmptyRule(entry.rule) && !Object.values(entry.rule).includes("rule");
      return fits(entry.key) && isRule && isWarningLevel(warnBelow) && isWarningLevel(warnAbove);
    }
    case "period":
    case "plan":
      return isCustomerName(entry.key);
    case "hold":
      return fits(entry.key) && isValidContent(limits, entry.key, entry.content);
    case "endedHold": {
      const { key, how, content } = entry;
      return (
        fits(key) && (content === null ? how !== "expired" : how === "expired" && isValidContent(limits, key, content))
      );
    }
    case "receipt":
      return entry.key.length <= grantLimits.keyBytesMax && entry.id.length <= grantLimits.idBytesMax;
    case "endedPass":
      return fits(entry.key) && planHoldOf(entry.key) !== undefined;
    case "reply":
      return entry.slot < slotCount && entry.id.length <= limits.idempotencyIdBytesMax + ownerBytesMax;
  }
}

function areValidGrants(grants: readonly Grant[]): boolean {
  const isValidGrant = ({ id, user, amount, left, expired, revoked: lost, ...times }: Grant): boolean =>
    id.length <= grantLimits.idBytesMax &&
    ownerBytesOf(user, 0, user.length) === user.length &&
    left + expired + lost <= amount &&
    Math.max(times.startsAtMs, times.closedAt, times.expiresAtMs === Infinity ? 0 : times.expiresAtMs) <= timeMsMax;
  return grants.every(isValidGrant) && Number.isSafeInteger(sumLeft(grants));
}

function isValidContent(limits: MachineLimits, name: Uint8Array, { amounts, spread, pass }: HoldContent): boolean {
  const kind = planHoldOf(name);
  const isPass = kind === "pass" || kind === "part";
  if (pass === undefined ? isPass : faultOfPass(pass) !== false || decodePass(pass).allowances > amounts.length)
    return false;
  if (kind === undefined && (spread?.type === "part" ? !isPartOf(name, spread.primary) : name[0] === partMark))
    return false;
  if (spread?.type === "primary" && !isValidSpread(name, amounts.length, spread)) return false;
  const areDistinct = new Set(amounts.map(({ key }) => keyText(0, key))).size === amounts.length;
  const isOwn = ({ key }: HeldAmount): boolean => key.length <= limits.keyBytesMax && keySlot(key) === keySlot(name);
  return areDistinct && amounts.every((amount) => isOwn(amount) && isValidAmount(amount));
}

/** A name has an entry among the counters only while the sum that is held under it is not 0. */
function isValidAmount(amount: HeldAmount): boolean {
  const portions = portionsOf(amount);
  const deltas = [bookedOf(amount), ...portions.map(({ delta }) => delta)];
  const total = deltas.reduce<bigint>((sum, delta) => sum + BigInt(delta), 0n);
  return (
    int64FromBigInt(total) !== undefined &&
    (deltas.every((delta) => delta <= 0) || deltas.every((delta) => delta >= 0)) &&
    (amount.delta !== 0 || amount.mark !== null || amount.stream !== null) &&
    portions.every(({ afterGrant }) => afterGrant <= timeMsMax)
  );
}

/** Receipts and the holds of plans have names like those of parts, with a letter as their stamp. */
function isPartOf(name: Uint8Array, id: Uint8Array): boolean {
  const own = idOfPart(name);
  const isPart = own !== undefined && /^.\d*\{/s.test(stringOfBytes(name));
  return isPart && id[0] !== partMark && compareBytes(own, id) === 0;
}

/** Every counter of the request has one entry, and every entry a slot of its own. */
function isValidSpread(
  name: Uint8Array,
  own: number,
  { indexes, parts }: Extract<Spread, { type: "primary" }>,
): boolean {
  const all = [...indexes, ...parts.flatMap((part) => part.indexes)].sort((left, right) => left - right);
  const slots = new Set([name, ...parts.map(({ key }) => key)].map((key) => keySlot(key)));
  return (
    indexes.length === own &&
    all.every((index, at) => index === at) &&
    slots.size === parts.length + 1 &&
    parts.every((part) => isPartOf(part.key, name) && part.counters.length === part.indexes.length)
  );
}
