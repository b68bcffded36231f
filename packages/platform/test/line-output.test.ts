/** The server's log output: a slow or missing reader, or a full disk, can only cost lines, never block the process. */
import { expect, test } from "vitest";
import { heldBytesMax, LineOutput } from "../src/process/line-output.ts";
import { createLog } from "../src/process/log.ts";

/** A simulated pipe with limited space, and what was read from it. */
class Reader {
  room = Infinity;
  /** The error of write calls. */
  failure: string | undefined;
  text = "";
  #retries: (() => void)[] = [];
  readonly output = new LineOutput({
    write: (bytes) => {
      if (this.failure !== undefined) throw Object.assign(new Error(this.failure), { code: this.failure });
      if (this.room === 0) throw Object.assign(new Error("full"), { code: "EAGAIN" });
      const taken = bytes.subarray(0, this.room);
      this.room -= taken.length;
      this.text += Buffer.from(taken).toString();
      return taken.length;
    },
    retry: (callback) => void this.#retries.push(callback),
  });

  /** Runs the pending retry. */
  later(): void {
    for (const retry of this.#retries.splice(0)) retry();
  }
}

test("lines that do not fit into a full pipe are written later, complete and in order", () => {
  const reader = new Reader();
  reader.room = 4;
  reader.output.write("first\n");
  reader.output.write("second\n");
  expect(reader.text).toBe("firs");
  reader.later();
  expect(reader.text).toBe("firs");
  reader.room = Infinity;
  reader.later();
  expect(reader.text).toBe("first\nsecond\n");
  expect(reader.output).toMatchObject({ linesLost: 0, isHeld: false });
});

test("above the limit, lines are dropped and counted; the log reports this when output works again", () => {
  const reader = new Reader();
  const log = createLog("error", reader.output);
  reader.room = 0;
  const long = "x".repeat(heldBytesMax / 4);
  for (let line = 0; line < 6; line++) log.error({ line }, long);
  expect(log.linesLost?.()).toBe(3);
  reader.room = Infinity;
  reader.later();
  const lines = reader.text
    .trimEnd()
    .split("\n")
    .map((line) => JSON.parse(line) as Record<string, unknown>);
  expect(lines.map(({ line }) => line)).toEqual([0, 1, 2, undefined]);
  expect(lines.at(-1)).toMatchObject({ level: 50, lost: 3, lostSinceStart: 3 });
  log.error({ line: 7 }, "all is well");
  expect(reader.text.match(/lost/g)).toHaveLength(3);
});

test.each(["EPIPE", "ENOSPC", "EIO"])("%s costs lines, and the next line starts on a new line", (code) => {
  const reader = new Reader();
  const lost: number[] = [];
  reader.output.recoveries.add((count) => lost.push(count));
  reader.room = 3;
  reader.output.write("first\n");
  reader.failure = code;
  reader.output.write("second\n");
  reader.failure = undefined;
  reader.room = Infinity;
  reader.output.write("third\n");
  expect(reader.text).toBe("fir\nthird\n");
  expect(lost).toEqual([2]);
});

test("the last line is written before waiting ones, but not into the middle of a line", () => {
  const reader = new Reader();
  reader.room = 2;
  reader.output.write("first\n");
  reader.output.write("second\n");
  reader.room = 4 + 5;
  reader.output.writeLast("last\n");
  expect(reader.text).toBe("first\nlast\n");
});
