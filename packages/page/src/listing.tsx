/** Reads a list of the HTTP interface page by page, within the prefixes that the user may read. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import type { UserSection } from "./overview.ts";
import { ReadProblem, useRead } from "./reading.tsx";
import { readablePrefixes } from "./rights.tsx";
import { ask } from "./server.ts";

export interface Listing<Row> {
  readonly rows: readonly Row[];
  readonly isWhole: boolean;
  /** The error of the last request, and a button that continues. */
  readonly footer: JSX.Element;
}

interface Pages<Row> {
  readonly count: number;
  readonly rows: readonly Row[];
  /** The queries for the next page of each prefix that has one. */
  readonly next: readonly Readonly<Record<string, string>>[];
}

/** Reads the first page of each prefix. `path` has a query, and the rows are in the member `name` of its reply. */
export function useListing<Row>(
  path: string,
  name: "counters" | "rules",
  user: UserSection,
  prefix: string,
): Listing<Row> {
  type Page = Record<typeof name, readonly Row[]> & { readonly cursor?: string | null };
  const start = { count: 0, rows: [], next: readablePrefixes(user, prefix).map((each) => ({ prefix: each })) };
  const [before, setBefore] = useState<Pages<Row>>(start);
  const { found, problem, isReading } = useRead(String(before.count), async (): Promise<Pages<Row>> => {
    const pages = await Promise.all(
      before.next.map((from) => ask<Page>("GET", `${path}&${new URLSearchParams(from)}`)),
    );
    return {
      count: before.count + 1,
      rows: [...before.rows, ...pages.flatMap((page) => page[name])],
      next: pages.flatMap(({ cursor }, at) => (cursor ? [{ ...before.next[at], cursor }] : [])),
    };
  });
  const isWhole = found?.next.length === 0;
  const footer = (
    <>
      <ReadProblem problem={problem} />
      {!isWhole && problem === undefined && (
        <button type="button" class="action" aria-disabled={isReading} onClick={() => found && setBefore(found)}>
          {isReading ? "Searching …" : "Keep searching"}
        </button>
      )}
    </>
  );
  return { rows: (found ?? before).rows, isWhole, footer };
}
