/** The operations of an import with every kind of entry, for the stored logs. */
import { ByteWriter, lsn } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { type Operation, type SlotEntry, writeOperation } from "@quipu/state";
import { bytesOf } from "./request.ts";
import { startMs } from "./values.ts";

const [key, user, mark] = [bytesOf("c{t}"), new Uint8Array(0), { lsn: lsn(1), index: 2 ** 40 }];
const fingerprint = { low: 1, high: 2 };
const untilMs = startMs + 50_000;
const totals = { amount: 9, expired: 0, revoked: 0, revocation: "none" } as const;
const grant = {
  ...totals,
  id: bytesOf("p1"),
  user,
  left: 7,
  startsAtMs: 0,
  expiresAtMs: untilMs,
  closedAt: 0,
  ahead: 0,
};
const amounts = [{ key, delta: -2, mark, windowEndMs: 0, afterGrant: 0, stream: null }];
const content = { amounts, owner: null, spread: null };
const plainKey = { expiresAtMs: null, mark: null, isHeld: false, warned: 0, drain: null, grants: [], windows: [] };
const window = { startMs: startMs - 120_000, endMs: startMs - 60_000, used: 3, limit: 50, mark: null, untilMs };

const entries: readonly SlotEntry[] = [
  { type: "plan", key: bytesOf("cart:{t}"), plan: "large" },
  { type: "keyRule", key, rule: { maximum: 90 } },
  { type: "key", ...plainKey, key, value: 7, mark, isHeld: true, grants: [grant] },
  { type: "hold", key: bytesOf("job{t}"), user, fingerprint, openedAtMs: startMs, expiresAtMs: untilMs, content },
  { type: "key", ...plainKey, key: bytesOf("u{t}"), value: 4, windows: [window] },
  { type: "field", key: bytesOf("h{t}"), field: key, value: 1, expiresAtMs: untilMs, warned: 0 },
  { type: "endedHold", key: bytesOf("old{t}"), user, how: "expired", openedAtMs: 1, endedAtMs: startMs, content },
  { type: "receipt", of: "grant", key, id: bytesOf("p0"), user, untilMs, receipt: { ...totals, mark } },
  { type: "reply", slot: keySlot(key), id: bytesOf("id"), untilMs, fingerprint, outcome: { type: "ok" } },
];

const members = [{ member: key, score: 1.5 }];
const head = { type: "importSlot", database: 0, key, exportedAtMs: startMs - 1_000, partsStayMs: 5_000 } as const;

export const importedOperations: readonly Operation[] = [
  {
    type: "importShared",
    database: null,
    entries: [
      { type: "token", token: 5 },
      { type: "session", name: key, expiresAtMs: untilMs },
    ],
  },
  { ...head, entries },
  { ...head, entries: [{ type: "members", key: bytesOf("z{t}"), of: "zset", members, expiresAtMs: null }] },
];

/** Returns the argument of `Q.IMPORT ENTRIES`, with one character for each byte. */
export function importedWord(operation: Operation): string {
  const writer = new ByteWriter(256);
  writeOperation(writer, operation);
  return Buffer.from(writer.bytes()).toString("latin1");
}
