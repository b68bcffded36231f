/**
 * The trace of a run: one line for everything that happens. It is always hashed, so that tests can check that one seed
 * gives the same run byte for byte. The text is kept only on request.
 */

export class Trace {
  readonly #keepLines: boolean;
  readonly #sink: ((line: string) => void) | undefined;
  readonly #lines: string[] = [];
  // Two FNV-1a hashes with different bases: 64 bits together.
  #high = 0x811c9dc5;
  #low = 0x01234567;
  #count = 0;

  constructor(options: { readonly keepLines?: boolean; readonly sink?: (line: string) => void } = {}) {
    this.#keepLines = options.keepLines ?? false;
    this.#sink = options.sink;
  }

  add(line: string): void {
    let high = this.#high;
    let low = this.#low;
    for (let i = 0; i < line.length; i++) {
      const unit = line.charCodeAt(i);
      high = Math.imul(high ^ unit, 0x01000193);
      low = Math.imul(low ^ unit, 0x01000193) + 0x9e37;
    }
    this.#high = Math.imul(high ^ 10, 0x01000193);
    this.#low = Math.imul(low ^ 10, 0x01000193);
    this.#count += 1;
    if (this.#keepLines) this.#lines.push(line);
    this.#sink?.(line);
  }

  /**
   * Adds a frequent event cheaply: only the numbers are hashed, and `text` is called only if lines are kept or printed.
   */
  addNumbers(what: number, a: number, b: number, text: () => string): void {
    if (this.#keepLines || this.#sink !== undefined) {
      const line = text();
      if (this.#keepLines) this.#lines.push(line);
      this.#sink?.(line);
    }
    this.#high = Math.imul(Math.imul(this.#high ^ what, 0x01000193) ^ a, 0x01000193);
    this.#low = Math.imul(Math.imul(this.#low ^ b, 0x01000193) ^ a, 0x01000193) + 0x9e37;
    this.#count += 1;
  }

  get lines(): readonly string[] {
    return this.#lines;
  }

  get lineCount(): number {
    return this.#count;
  }

  /** Returns the hash of all lines so far, as 16 hex digits. */
  hash(): string {
    return hex(this.#high) + hex(this.#low);
  }
}

function hex(value: number): string {
  return (value >>> 0).toString(16).padStart(8, "0");
}
