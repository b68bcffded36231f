/** A temporary directory that is removed at the latest when this process ends. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";

export class TemporaryDirectory {
  readonly path: string;
  readonly #onExit = (): void => this.remove();

  constructor(name: string) {
    this.path = mkdtempSync(path.join(tmpdir(), `quipu-${name}-`));
    process.once("exit", this.#onExit);
  }

  /** Removes the directory synchronously, so that signal handlers can call it. */
  remove(): void {
    process.off("exit", this.#onExit);
    // Servers that were killed a moment ago may still write there.
    rmSync(this.path, { recursive: true, force: true, maxRetries: 10 });
  }
}
