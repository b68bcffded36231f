/**
 * The checks that both protocols make before they return a history: the client must be allowed to read the counter, and
 * the node must have an archive.
 */
import { errorCatalogue, QuipuError } from "@quipu/core";
import { readNow, type RequestHandler } from "@quipu/shard";
import type { HistoryDocument } from "./history-document.ts";
import { archivedName, wrongName } from "./history-name.ts";
import { type HistoryQuestion, type HistoryReader, noArchive } from "./history-reader.ts";

/**
 * Reads a history for a user, identified by `handler` and `owner`. `reader` is undefined if the node has no archive.
 */
export async function askHistory(
  handler: RequestHandler,
  owner: string | undefined,
  reader: Pick<HistoryReader, "read"> | undefined,
  question: HistoryQuestion,
): Promise<HistoryDocument> {
  // The value does not matter: this fails if the user may not read the counter.
  const { outcome } = await readNow(handler, { type: "get", ...archivedName(question) });
  if (outcome.type === "error" && outcome.code === "WRONG_TYPE") throw wrongName(question);
  if (outcome.type === "error") throw new QuipuError(outcome.code, errorCatalogue[outcome.code].summary);
  if (reader !== undefined) return await reader.read(question, owner);
  throw noArchive();
}
