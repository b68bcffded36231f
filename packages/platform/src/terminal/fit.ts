/** Makes blocks of lines fit on a screen. */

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
