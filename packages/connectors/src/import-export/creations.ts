/**
 * Creates counters and strings that Quipu does not have yet, which are most changes of a first import. Hundreds go into
 * one numbered batch, to avoid a promise for each. The caller retries refused entries one by one (create-entry.ts).
 */
import { encodeUtf8, type ReplyValue, type RespWriter } from "@quipu/protocol";
import type { SessionLink } from "../links/session-link.ts";
import type { Entry } from "./entry.ts";

/** The maximum number of entries in a batch. The server's limit is 1,024 operations. */
export const creationsPerBatch = 500;
/** The maximum size of a batch, far below that of a log record. Longer entries are sent alone. */
export const creationBytesMax: number = 256 * 1024;

/** In a batch, each command is preceded by the number of its words. */
const command = encodeUtf8("$2\r\n*5\r\n$3\r\nSET\r\n");
const commandWithExpiry = encodeUtf8("$2\r\n*7\r\n$3\r\nSET\r\n");
const ifAbsent = encodeUtf8("$2\r\nNX\r\n$3\r\nGET\r\n");
const expiry = encodeUtf8("$4\r\nPXAT\r\n");

export class Creations {
  readonly #server: SessionLink;
  #session: Promise<string> | undefined;
  #nextNumber = 1;
  /** Numbers of the batches that are not answered. */
  readonly #open = new Set<number>();

  constructor(server: SessionLink) {
    this.#server = server;
  }

  /**
   * Creates the entries. For each one, the result is null if it was created, and otherwise the existing value or an
   * error. Resolves to undefined if the session has ended.
   */
  async make(entries: readonly Entry[]): Promise<readonly ReplyValue[] | undefined> {
    const session = await (this.#session ??= this.#server.openSession().then(({ id }) => id));
    const number = this.#nextNumber++;
    this.#open.add(number);
    const replies = await this.#server.send((out) => this.#write(out, session, number, entries));
    this.#open.delete(number);
    return replies;
  }

  #write(out: RespWriter, session: string, number: number, entries: readonly Entry[]): void {
    const words = entries.reduce((sum, { expiresAtMs }) => sum + (expiresAtMs === null ? 6 : 8), 4);
    out.arrayHeader(words);
    for (const word of ["Q.BATCH", session, String(number), String(Math.min(...this.#open))]) out.bulkText(word);
    for (const { key, value, expiresAtMs } of entries) {
      out.raw(expiresAtMs === null ? command : commandWithExpiry);
      out.bulk(key);
      out.bulk(value);
      out.raw(ifAbsent);
      if (expiresAtMs === null) continue;
      out.raw(expiry);
      out.bulkText(String(expiresAtMs));
    }
  }
}
