/** The directory that a migration fills. No server starts on it until it is complete. */
import {
  closeSync,
  existsSync,
  fsyncSync,
  mkdirSync,
  openSync,
  readdirSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import path from "node:path";
import { invalidConfiguration } from "@quipu/core";
import { volumeEntries } from "@quipu/platform/data-directory/data-directory";

/** The file by which a server knows that a directory is incomplete. */
const marker = "restoring";

export class NewDirectory {
  /** For the copies of the old data. It is inside, because that disk is meant for data of this size. */
  readonly scratch: string;
  /** The data directory of the new server, until it has stopped. */
  readonly data: string;
  readonly #path: string;
  readonly #wasThere: boolean;

  constructor(directory: string) {
    this.#path = directory;
    this.#wasThere = existsSync(directory);
    if (this.#wasThere && this.#entries().length > 0)
      throw invalidConfiguration(`${directory} is not empty; migrate into a new directory`);
    this.scratch = path.join(directory, "migration");
    this.data = path.join(this.scratch, "new");
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    writeFileSync(path.join(directory, marker), "");
    sync(directory);
    mkdirSync(this.scratch, { mode: 0o700 });
  }

  complete(): void {
    for (const name of readdirSync(this.data)) renameSync(path.join(this.data, name), path.join(this.#path, name));
    rmSync(this.scratch, { recursive: true });
    sync(this.#path);
    rmSync(path.join(this.#path, marker));
    sync(this.#path);
    sync(path.dirname(this.#path));
  }

  discard(): void {
    const remove = (name: string): void =>
      rmSync(path.join(this.#path, name), { recursive: true, force: true, maxRetries: 5 });
    for (const name of this.#entries()) if (name !== marker) remove(name);
    remove(this.#wasThere ? marker : ".");
  }

  #entries(): readonly string[] {
    return readdirSync(this.#path).filter((name) => !volumeEntries.has(name));
  }
}

function sync(directory: string): void {
  const descriptor = openSync(directory, "r");
  try {
    fsyncSync(descriptor);
  } finally {
    closeSync(descriptor);
  }
}
