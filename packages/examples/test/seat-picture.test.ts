/** The picture of a sale: blocks of seats on a terminal, one line in a log. */
import { expect, test } from "vitest";
import { type SeatBlock, SeatPicture } from "../src/seat-picture.ts";

function drawn(isTTY: boolean): string {
  const blocks: readonly SeatBlock[] = [
    { name: "block:1", seats: 6, sold: 2, held: 1 },
    { name: "block:2", seats: 4, sold: 4, held: 0 },
  ];
  let text = "";
  const picture = new SeatPicture(blocks, { isTTY, write: (part) => void (text += part) });
  picture.update(12);
  picture.note("n1 was killed");
  picture.finish();
  return text;
}

const total = "12 buyers, 6 seats sold, 1 held, 3 free\n";
const picture = `block:1  ██▒···\nblock:2  ████\n${total}`;
const erased = "\u001B[3A\u001B[J";

test("a terminal shows it in place, and notes above it", () => {
  expect(drawn(true)).toBe(`${picture}${erased}n1 was killed\n${picture}${erased}${picture}`);
});

test("a log gets lines", () => {
  expect(drawn(false)).toBe(`${total}n1 was killed\n${total}`);
});
