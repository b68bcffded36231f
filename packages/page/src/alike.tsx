/** A search for counters whose name contains a text, for users who do not know the whole name. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { integer } from "./format.ts";
import type { UserSection } from "./overview.ts";
import { CounterName, Headings, Section } from "./parts.tsx";
import { ask } from "./server.ts";

interface Found {
  readonly counters: readonly { readonly key: string; readonly value: string }[];
  /** The prefixes and cursors at which the search continues. Empty when all names have been searched. */
  readonly next: readonly Place[];
}

interface Place {
  readonly prefix: string;
  readonly cursor: string | null;
}

const shownMax = 500;

export interface AlikeProps {
  readonly database: number;
  readonly text: string;
  readonly user: UserSection;
}

/**
 * Lists counters with similar names. Each request searches only a part of the names, and the user decides whether to
 * continue.
 */
export function Alike({ database, text, user }: AlikeProps): JSX.Element {
  const [found, setFound] = useState<Found>({ counters: [], next: beginOf(user) });
  const [isSearching, setSearching] = useState(false);
  const search = (from: Found): void => {
    setSearching(true);
    searchOn(database, text, from).then(
      (more) => {
        setFound(more);
        setSearching(false);
      },
      () => setSearching(false),
    );
  };
  useEffect(() => search(found), []);
  const { counters, next } = found;
  const isWhole = next.length === 0;
  return (
    <Section title="Similar names">
      {counters.length > 0 && (
        <table>
          <Headings columns={["Counter", { number: "Value" }]} />
          <tbody>
            {counters.map(({ key, value }) => (
              <tr key={key}>
                <th scope="row">
                  <CounterName database={database} name={key} />
                </th>
                <td class="number">{integer(value)}</td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
      {counters.length === 0 && <p class="note">{isWhole ? "No counter has this in its name." : "None found yet."}</p>}
      {!isWhole && counters.length < shownMax && (
        <button type="button" class="action" aria-disabled={isSearching} onClick={() => !isSearching && search(found)}>
          {isSearching ? "Searching …" : "Search further"}
        </button>
      )}
    </Section>
  );
}

/** Returns the prefixes at which a search starts. Users may search only the prefixes that they may read. */
function beginOf({ isAdmin, read, write }: UserSection): readonly Place[] {
  const prefixes = [...new Set([...read, ...write])];
  const isAll = isAdmin || prefixes.includes("");
  return (isAll ? [""] : prefixes).map((prefix) => ({ prefix, cursor: null }));
}

async function searchOn(database: number, text: string, { counters, next }: Found): Promise<Found> {
  const [place, ...later] = next;
  if (place === undefined) return { counters, next };
  const query = new URLSearchParams({ database: String(database), prefix: place.prefix, contains: text });
  if (place.cursor !== null) query.set("cursor", place.cursor);
  const page = await ask<Pick<Found, "counters"> & Pick<Place, "cursor">>("GET", `/v1/counters?${query}`);
  // A counter can be returned twice while others are being added.
  const all = new Map([...counters, ...page.counters].map((counter) => [counter.key, counter]));
  const rest = page.cursor === null ? later : [{ ...place, cursor: page.cursor }, ...later];
  return { counters: [...all.values()], next: rest };
}
