/** What each port does before a client gets a history: the client must have the right to read the counter, and the node an archive. */
import { errorCatalogue, QuipuError } from "@quipu/core";
import type { RequestHandler } from "@quipu/shard";
import { readNow } from "../common/promise-caller.ts";
import type { HistoryDocument } from "./history-document.ts";
import { archivedName, wrongName } from "./history-name.ts";
import { type HistoryQuestion, type HistoryReader, noArchive } from "./history-reader.ts";

/** `handler` and `owner`: those of the user. `reader` undefined: the node has no archive. */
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
