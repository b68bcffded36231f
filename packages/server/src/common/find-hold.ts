/** Looks up one hold by its id, for Q.HOLDINFO and HTTP. */
import { type Int64, type NamedResult, QuipuError } from "@quipu/core";
import { readNow, type RequestHandler } from "@quipu/shard";
import { idOfPart, type KeyName, type OutcomeValue } from "@quipu/state";
import { fieldsOf, itemsOf, numberOf, textOf } from "./outcome-values.ts";

/** A hold. Once it is settled or released, only its state and its end are known. Times are Unix time in ms. */
export interface HoldStatus {
  readonly state: "open" | "expired" | "settled" | "released";
  readonly expiresAtMs: number;
  readonly openedAtMs: number | null;
  readonly owner: Uint8Array | null;
  /** In the order of their keys: what is still held, and what parts have booked. */
  readonly amounts: readonly { readonly key: Uint8Array; readonly delta: Int64; readonly booked: Int64 }[];
}

/**
 * Resolves to null if there is no such hold, or it ended more than an hour ago. `handler` checks the right to the id.
 * Rejects with NOT_PERMITTED if the user may not read all counters of the hold.
 */
export async function findHold(
  handler: RequestHandler,
  user: { mayRead(key: Uint8Array): boolean },
  { database, key: id }: KeyName,
): Promise<HoldStatus | null> {
  const read = async (key: Uint8Array): Promise<NamedResult<"holdInfo", OutcomeValue> | undefined> => {
    const { outcome } = await readNow(handler, { type: "holdInfo", database, key });
    return outcome.type === "nil" ? undefined : fieldsOf("holdInfo", outcome);
  };
  let head = idOfPart(id) === undefined ? await read(id) : undefined;
  const names = head?.parts === undefined ? [] : itemsOf(head.parts);
  const parts = await Promise.all(names.flatMap((name) => (name.type === "bytes" ? [read(name.value)] : [])));
  // The reads are not of one moment: the hold may have grown between them, or ended.
  if (parts.some((part) => part?.parts === undefined)) head = await read(id);
  if (head?.expiresAtMs === undefined) return null;
  const amounts = (head.parts === undefined ? [] : [head, ...parts])
    .flatMap((entry) => entry?.rest.map(itemsOf) ?? [])
    .flatMap(([key, delta, booked]) =>
      key?.type === "bytes" && delta?.type === "integer" && booked?.type === "integer"
        ? [{ key: key.value, delta: delta.value, booked: booked.value }]
        : [],
    )
    .sort((left, right) => Buffer.compare(left.key, right.key));
  if (!amounts.every(({ key }) => user.mayRead(key))) {
    throw new QuipuError("NOT_PERMITTED", "the hold includes counters that this user may not read");
  }
  return {
    state: textOf(head.state) as HoldStatus["state"],
    expiresAtMs: numberOf(head.expiresAtMs),
    openedAtMs: head.openedAtMs === undefined ? null : numberOf(head.openedAtMs),
    owner: head.owner?.type === "bytes" ? head.owner.value : null,
    amounts,
  };
}
