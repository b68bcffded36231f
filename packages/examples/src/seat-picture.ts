/** Draws the seats of a sale on a terminal, one line for each block. In a file or a pipe, an occasional line. */
import type { ProgressOutput } from "@quipu/platform/terminal/progress";
import { formatCount } from "@quipu/platform/terminal/table";

export interface SeatBlock {
  readonly name: string;
  readonly seats: number;
  sold: number;
  held: number;
}

const drawIntervalMs = 100;
const lineIntervalMs = 2_000;

export class SeatPicture {
  readonly #blocks: readonly SeatBlock[];
  readonly #output: ProgressOutput;
  #lastMs = 0;
  #buyers = 0;
  #linesDrawn = 0;

  constructor(blocks: readonly SeatBlock[], output: ProgressOutput) {
    this.#blocks = blocks;
    this.#output = output;
  }

  update(buyers: number): void {
    this.#buyers = buyers;
    const nowMs = performance.now();
    if (nowMs - this.#lastMs < (this.#output.isTTY === true ? drawIntervalMs : lineIntervalMs)) return;
    this.#lastMs = nowMs;
    this.#draw();
  }

  /** Prints a line above the picture. */
  note(text: string): void {
    this.#erase();
    this.#output.write(`${text}\n`);
    if (this.#output.isTTY === true) this.#draw();
  }

  /** Draws the final state, which stays on the screen. */
  finish(): void {
    this.#draw();
    this.#linesDrawn = 0;
  }

  #draw(): void {
    const sum = (count: (block: SeatBlock) => number): number => this.#blocks.reduce((all, one) => all + count(one), 0);
    const [sold, held] = [sum((block) => block.sold), sum((block) => block.held)];
    const total = `${formatCount(this.#buyers)} buyers, ${sold} seats sold, ${held} held, ${sum(({ seats }) => seats) - sold - held} free`;
    if (this.#output.isTTY !== true) return void this.#output.write(`${total}\n`);
    this.#erase();
    const lines = [...this.#blocks.map(lineOf), total];
    this.#output.write(`${lines.join("\n")}\n`);
    this.#linesDrawn = lines.length;
  }

  /** Moves the cursor to the first line of the picture and clears everything below. */
  #erase(): void {
    if (this.#linesDrawn > 0) this.#output.write(`\u001B[${this.#linesDrawn}A\u001B[J`);
    this.#linesDrawn = 0;
  }
}

function lineOf({ name, seats, sold, held }: SeatBlock): string {
  const free = Math.max(0, seats - sold - held);
  return `${name.padEnd(8)} ${"█".repeat(sold)}${"▒".repeat(Math.min(held, seats - sold))}${"·".repeat(free)}`;
}
