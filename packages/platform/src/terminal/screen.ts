/** A block of lines that is redrawn in place, with notes above it. Without a terminal, it prints only the notes. */
import type { ProgressOutput } from "./progress.ts";

const columnsUnknown = 80;
const rowsUnknown = 24;

export class Screen {
  readonly isLive: boolean;
  readonly #output: ProgressOutput;
  #shown: readonly string[] = [];

  constructor(output: ProgressOutput) {
    this.#output = output;
    this.isLive = output.isTTY === true;
  }

  /** Width of the terminal. Some terminals report 0 when they do not know. */
  get columns(): number {
    const { columns } = this.#output;
    return columns === undefined || columns <= 1 ? columnsUnknown : columns;
  }

  /** The maximum number of lines in a block. One line of the terminal is left for the cursor. */
  get linesMax(): number {
    const { rows = Number.POSITIVE_INFINITY } = this.#output;
    return (rows <= 1 ? rowsUnknown : rows) - 1;
  }

  /**
   * Replaces the block. It is cut to the width and height of the terminal, because lines that wrap or scroll off the
   * screen cannot be redrawn in place.
   */
  show(text: string): void {
    if (!this.isLive) return;
    const { columns, linesMax } = this;
    const lines = text
      .split("\n")
      .slice(0, linesMax)
      .map((line) => line.slice(0, columns - 1));
    this.#erase();
    this.#output.write(`${lines.join("\n")}\n`);
    this.#shown = lines;
  }

  /** Prints a line above the block; it stays on the screen. */
  note(text: string): void {
    const shown = this.#shown;
    this.#erase();
    this.#output.write(`${text}\n`);
    if (shown.length > 0) this.show(shown.join("\n"));
  }

  /** Leaves the block on the screen. Later output appears below it. */
  end(): void {
    this.#shown = [];
  }

  #erase(): void {
    // Move up to the first line of the block, and clear to the end of the screen.
    if (this.#shown.length > 0) this.#output.write(`\u001b[${this.#shown.length}A\u001b[0J`);
    this.#shown = [];
  }
}

// Makes blocks of lines fit on a screen.

/** A table, or a line that says why there is none. */
export interface Block {
  /** The number of content rows. */
  readonly rows: number;
  /** The number of other lines: headings, and the empty line before the block. */
  readonly otherLines: number;
  readonly text: (rows: number) => string;
}

/**
 * Shares `linesMax` lines among the blocks: each gets as many rows as the others, up to its own number of rows. If
 * there is not enough room, the last blocks are left out.
 */
export function fitBlocks(blocks: readonly Block[], linesMax: number): readonly string[] {
  const rows = blocks.map(() => 0);
  let left = linesMax;
  for (let isFull = false; !isFull;) {
    isFull = true;
    for (const [index, block] of blocks.entries()) {
      const present = rows[index] ?? 0;
      const lines = present === 0 ? block.otherLines + 1 : 1;
      if (present === block.rows || lines > left) continue;
      rows[index] = present + 1;
      left -= lines;
      isFull = false;
    }
  }
  return blocks.flatMap((block, index) => (rows[index] === 0 ? [] : [block.text(rows[index] ?? 0)]));
}

/** Breaks a line between words. The continuation lines keep the indentation of the first. */
export function wrapLine(line: string, columns: number): string {
  const indent = /^ */.exec(line)?.[0] ?? "";
  const lines: string[] = [];
  let present = "";
  for (const word of line.trim().split(" ")) {
    if (present !== "" && indent.length + present.length + 1 + word.length > columns) {
      lines.push(indent + present);
      present = word;
    } else present = present === "" ? word : `${present} ${word}`;
  }
  return [...lines, indent + present].join("\n");
}
