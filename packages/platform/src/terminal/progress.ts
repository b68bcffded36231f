/** A progress bar on a terminal. In a file or a pipe, an occasional line, so that logs stay readable. */
import { formatCount } from "./table.ts";

export interface ProgressOutput {
  readonly isTTY?: boolean;
  readonly columns?: number;
  readonly rows?: number;
  write(text: string): unknown;
}

export interface ProgressOptions {
  readonly label: string;
  /** The expected final count. If undefined, only the count so far is shown. */
  readonly total?: number | undefined;
  /** Returns the fraction done, 0 to 1, for tasks in which it does not follow from the count. */
  readonly share?: () => number | undefined;
  /** Shows the fraction as a number too, also without a terminal. */
  readonly hasPercent?: boolean;
  readonly output?: ProgressOutput;
  readonly nowMs?: () => number;
}

/** The bar is redrawn ten times a second: smooth and cheap. */
const drawIntervalMs = 100;
/** In a log, one line every two seconds. */
const lineIntervalMs = 2000;
const barCharacters = 28;
const columnsUnknown = 80;

/** Rounds an amount. A small one keeps two digits, so that slow work does not show as none. */
function formatAmount(amount: number): string {
  return amount < 10 ? String(Number(amount.toPrecision(2))) : formatCount(Math.round(amount));
}

export class Progress {
  readonly #options: ProgressOptions & Required<Pick<ProgressOptions, "output" | "nowMs">>;
  readonly #isTerminal: boolean;
  readonly #startMs: number;
  #lastMs: number;
  #done = 0;
  #isDrawn = false;

  constructor(options: ProgressOptions) {
    this.#options = { output: process.stderr, nowMs: () => performance.now(), ...options };
    this.#isTerminal = this.#options.output.isTTY === true;
    this.#startMs = this.#options.nowMs();
    this.#lastMs = this.#startMs;
  }

  update(done: number): void {
    this.#done = done;
    const nowMs = this.#options.nowMs();
    if (nowMs - this.#lastMs < (this.#isTerminal ? drawIntervalMs : lineIntervalMs)) return;
    this.#lastMs = nowMs;
    this.#draw(nowMs);
  }

  /** Prints a line above the bar. */
  note(text: string): void {
    this.#erase();
    this.#options.output.write(`${text}\n`);
    if (this.#isTerminal) this.#draw(this.#options.nowMs());
  }

  /** Draws the final state, which stays on the screen. */
  finish(done: number): void {
    this.#done = done;
    this.#draw(this.#options.nowMs());
    if (this.#isTerminal) this.#options.output.write("\n");
    this.#isDrawn = false;
  }

  /**
   * The total, or undefined once the count exceeds it. That can happen because a Redis hash counts as one key in the
   * total, while each of its fields counts as done.
   */
  get #total(): number | undefined {
    const { total } = this.#options;
    return total === undefined || this.#done > total ? undefined : total;
  }

  #draw(nowMs: number): void {
    const { label, output, hasPercent } = this.#options;
    const total = this.#total;
    const share = this.#share();
    const seconds = Math.max((nowMs - this.#startMs) / 1000, 0.001);
    const rate = `${formatAmount(this.#done / seconds)}/s`;
    const percent = hasPercent === true && share !== undefined ? ` (${Math.floor(share * 100)}%)` : "";
    const count = `${formatAmount(this.#done)}${total === undefined ? "" : ` of ${formatCount(total)}`}${percent}`;
    if (!this.#isTerminal) {
      output.write(`${label}: ${count}, ${rate}\n`);
      return;
    }
    const filled = Math.round((share ?? 0) * barCharacters);
    const bar = share === undefined ? "" : `[${"#".repeat(filled)}${".".repeat(barCharacters - filled)}] `;
    this.#erase();
    output.write(`${label} ${bar}${count}  ${rate}`.slice(0, this.#width() - 1));
    this.#isDrawn = true;
  }

  /** Returns the width of the terminal. Some terminals report 0 when they do not know. */
  #width(): number {
    const { columns = 0 } = this.#options.output;
    return columns > 1 ? columns : columnsUnknown;
  }

  #share(): number | undefined {
    const total = this.#total;
    const known = this.#options.share?.() ?? (total === undefined || total === 0 ? undefined : this.#done / total);
    return known === undefined ? undefined : Math.min(1, Math.max(0, known));
  }

  #erase(): void {
    if (this.#isDrawn) this.#options.output.write("\r\u001b[2K");
    this.#isDrawn = false;
  }
}
