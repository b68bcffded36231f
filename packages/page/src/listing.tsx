/** Reads a list of the HTTP interface page by page, within the prefixes that the user may read. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import type { UserSection } from "./overview.ts";
import { ask } from "./server.ts";

/** More rows than this are of no use to a reader. */
const rowsMax = 500;

/** Returns prefixes that do not overlap, and cover the keys with `prefix` that the user may read. */
export function readablePrefixes({ isAdmin, read, write, rules }: UserSection, prefix: string): readonly string[] {
  const own = [...new Set([...read, ...write, ...rules])];
  if (isAdmin || own.some((each) => prefix.startsWith(each))) return [prefix];
  return own.filter(
    (each) => each.startsWith(prefix) && !own.some((other) => other !== each && each.startsWith(other)),
  );
}

export interface Listing<Row> {
  readonly rows: readonly Row[];
  readonly isWhole: boolean;
  /** The error of the last request, and a button that continues. */
  readonly footer: JSX.Element;
}

/** Reads the first page of each prefix. `path` has a query, and the rows are in the member `name` of its reply. */
export function useListing<Row>(
  path: string,
  name: "counters" | "rules",
  user: UserSection,
  prefix: string,
): Listing<Row> {
  type Page = Record<typeof name, readonly Row[]> & { readonly cursor?: string | null };
  const [rows, setRows] = useState<readonly Row[]>([]);
  const [next, setNext] = useState(readablePrefixes(user, prefix).map((each) => ({ prefix: each })));
  const [state, setState] = useState<"reading" | "read" | Error>("reading");
  const read = (): void => {
    setState("reading");
    Promise.all(
      next.map(async (from) => ({
        cursor: from,
        page: await ask<Page>("GET", `${path}&${new URLSearchParams(from)}`),
      })),
    ).then(
      (found) => {
        setRows([...rows, ...found.flatMap(({ page }) => page[name])]);
        setNext(found.flatMap(({ cursor: from, page: { cursor } }) => (cursor ? [{ ...from, cursor }] : [])));
        setState("read");
      },
      (error: unknown) => setState(error as Error),
    );
  };
  useEffect(read, []);
  const [isWhole, isReading] = [next.length === 0, state === "reading"];
  const footer = (
    <>
      {state instanceof Error && <p role="alert">{state.message}</p>}
      {!isWhole && rows.length >= rowsMax && (
        <p class="note">More results exist. Type more of the name to narrow them down.</p>
      )}
      {!isWhole && rows.length < rowsMax && (
        <button type="button" class="action" aria-disabled={isReading} onClick={() => !isReading && read()}>
          {isReading ? "Searching …" : "Keep searching"}
        </button>
      )}
    </>
  );
  return { rows, isWhole, footer };
}
