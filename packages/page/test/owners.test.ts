/** The filter by owner above the open holds. */
import { expect, test } from "vitest";
import type { OpenHold } from "../src/overview.ts";
import { type ChosenOwner, ownerChoices } from "../src/owners.ts";

const holdOf = (owner: string | null): OpenHold => ({
  ...{ database: 0, id: "cart", owner, openedAtMs: 0, expiresAtMs: 1 },
  amounts: [{ key: "mug", delta: "-1" }],
});
const counts = (owners: readonly (string | null)[], chosen?: ChosenOwner): readonly (readonly [unknown, number])[] =>
  ownerChoices(owners.map(holdOf), chosen).map(({ owner, holds }) => [owner, holds.length]);

test("holds without an owner are a choice, and All has all", () => {
  expect(counts(["anna", null, "anna", "ben"])).toEqual([
    [undefined, 4],
    ["anna", 2],
    [null, 1],
    ["ben", 1],
  ]);
});

test("the chosen owner stays, though its last hold is gone, or others have more", () => {
  expect(counts(["ben"], "anna")).toEqual([
    [undefined, 1],
    ["ben", 1],
    ["anna", 0],
  ]);
  const many = Array.from({ length: 9 }, (_, index) => [`owner ${index}`, `owner ${index}`]).flat();
  expect(counts([...many, "anna"], "anna").at(-1)).toEqual(["anna", 1]);
});
