/** The views of all keys with a prefix: as a tree with counts and sums, and by how near they are to their limits. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { clock, integer, moment, type PrefixRoute, prefixLink } from "./format.ts";
import type { UserSection } from "./overview.ts";
import { Amount, CounterName, Figure, Meter, Name, Refresh, Section, ShowMore, Table } from "./parts.tsx";
import { ReadProblem, useRead } from "./reading.tsx";
import { noneText, seesAll } from "./rights.tsx";
import { ask } from "./server.ts";
import { type KeyBalance, rowsMax, type Summary, SummaryBuilder, usedShare } from "./summary.ts";

type Query = Readonly<Record<string, string>>;

interface Part extends Summary {
  readonly cursor: string | null;
  readonly progress: number;
}

/** Reads a summary part by part, until it is complete or unwanted. `onProgress` gets the share that is read. */
async function readSummary(
  query: Query,
  isWanted: () => boolean,
  onProgress?: (share: number) => void,
): Promise<Summary> {
  const builder = new SummaryBuilder(query["prefix"] ?? "");
  for (let cursor: string | null = "0"; cursor !== null && isWanted();) {
    const part: Part = await ask<Part>(
      "GET",
      `/v1/summary?${new URLSearchParams({ ...query, ...(cursor === "0" ? {} : { cursor }) })}`,
    );
    builder.merge(part);
    onProgress?.(part.cursor === null ? 0 : part.progress);
    cursor = part.cursor;
  }
  return builder.summary;
}

type ListName = Exclude<keyof Summary, "total">;
type RowOf<Name extends ListName> = Summary[Name][number];

function placeAfter(row: RowOf<ListName>): Query {
  if ("prefix" in row) return { after: row.prefix };
  const { key, left, limit, isFull } = row;
  return {
    after: key,
    afterIsFull: String(isFull),
    ...(left && { afterLeft: left }),
    ...(limit && { afterLimit: limit }),
  };
}

const nameOf = (row: RowOf<ListName>): string => ("prefix" in row ? row.prefix : row.key);

interface Listed {
  readonly query: Query;
  readonly summary: Summary;
}

/** Returns the rows of one list of a summary, and a button that reads the next ones. That takes another scan. */
function useList<Name extends ListName>(
  { query, summary }: Listed,
  name: Name,
): readonly [readonly RowOf<Name>[], JSX.Element] {
  type Page = readonly RowOf<Name>[];
  /** The pages that the last one continues, and the summary that they belong to. */
  const [asked, setAsked] = useState<{ readonly of: Summary; readonly pages: readonly Page[] }>();
  const before = asked?.of === summary ? asked.pages : [];
  const last = before.at(-1)?.at(-1);
  const place = last === undefined ? "" : JSON.stringify(placeAfter(last));
  const { found, problem } = useRead(place, async (isWanted) => ({
    place,
    page: last === undefined ? [] : (await readSummary({ ...query, ...placeAfter(last) }, isWanted))[name],
  }));
  const isReading = last !== undefined && found?.place !== place;
  const pages: readonly Page[] =
    last === undefined ? [summary[name]] : isReading ? before : [...before, found?.page ?? []];
  // A counter that has changed between two scans may be on both pages.
  const rows = [...new Map(pages.flat().map((row) => [nameOf(row), row])).values()];
  const footer = (
    <>
      <ReadProblem problem={problem} />
      {pages.at(-1)?.length === rowsMax && (
        <ShowMore isReading={isReading} onClick={() => setAsked({ of: summary, pages })} />
      )}
    </>
  );
  return [rows, footer];
}

export function KeysView({ route, user }: { readonly route: PrefixRoute; readonly user: UserSection }): JSX.Element {
  const { view, database, prefix } = route;
  const query = { database: String(database), prefix };
  const [progress, setProgress] = useState(0);
  const {
    found: summary,
    atMs,
    problem,
    isReading,
    again,
  } = useRead("", (isWanted) => readSummary(query, isWanted, setProgress));
  const none = (text: string): JSX.Element => (
    <p class="note">{seesAll(user, prefix) ? text : noneText(user, prefix)}</p>
  );
  return (
    <>
      <p class="note" role="status">
        {isReading
          ? `Counting, ${Math.floor(progress * 100)}% done … `
          : summary && `Counted on all shards at ${clock(atMs)} `}
        <Refresh what="the keys" isReading={isReading} onClick={again} />
      </p>
      <ReadProblem problem={problem} />
      {summary !== undefined && (
        <div class={isReading || problem !== undefined ? "stale" : undefined}>
          <Totals {...summary.total} />
          <div class="grid">
            {view === "keys" && summary.total.count === 0 && none("No keys have this prefix.")}
            {view !== "keys" &&
              summary.total.bounded === 0 &&
              none("No counter with this prefix has a minimum or maximum.")}
            {view === "keys" && <Prefixes {...{ route, query, summary }} />}
            {(view === "keys" ? (["keys"] as const) : (["usedUp", "nearLimit", "leastLeft"] as const)).map((name) => (
              <KeyList key={name} {...{ name, database, query, summary }} />
            ))}
          </div>
        </div>
      )}
    </>
  );
}

function Totals({ count, kind, sum, held, left, bounded, empty }: Summary["total"]): JSX.Element {
  return (
    <dl class="figures">
      <Figure name="Keys">{integer(String(count))}</Figure>
      {sum !== null && <Figure name={kind === "quota" ? "Used" : "Sum"}>{integer(sum)}</Figure>}
      {held !== null && held !== "0" && <Figure name="Held">{integer(held)}</Figure>}
      {left !== null && bounded > 0 && <Figure name="Available">{integer(left)}</Figure>}
      {bounded > 0 && <Figure name="Exhausted">{integer(String(empty))}</Figure>}
    </dl>
  );
}

const kindNames = {
  none: "",
  quota: "usage",
  stock: "stock or credit",
  plain: "no bounds",
  mixed: "mixed, so no sums",
};

function Prefixes({ route, ...listed }: Listed & { readonly route: PrefixRoute }): JSX.Element | null {
  const [prefixes, footer] = useList(listed, "prefixes");
  if (prefixes.length === 0) return null;
  const numbers = ["Keys", "Sum", "Held", "Available"].map((number) => ({ number }));
  return (
    <Section title="Prefixes" isWide>
      <Table class="stacked" columns={["Prefix", "Kind", ...numbers]}>
        {prefixes.map(({ prefix, kind, count, sum, held, left, bounded }) => (
          <tr key={prefix}>
            <th scope="row">
              <a class="prefix" href={prefixLink({ ...route, prefix })}>
                <Name text={prefix} />
              </a>
            </th>
            <td class="note">{kindNames[kind]}</td>
            <Amount name="keys" text={String(count)} />
            <Amount name="sum" text={sum} />
            <Amount name="held" text={held === "0" ? null : held} />
            <Amount name="available" text={bounded === 0 ? null : left} />
          </tr>
        ))}
      </Table>
      {footer}
    </Section>
  );
}

const keyLists = {
  keys: ["Keys", "by name"],
  usedUp: ["Exhausted", "furthest over the limit first"],
  nearLimit: ["Near the limit", "quotas, by share used or held"],
  leastLeft: ["Running low", "stock and credit, least available first"],
} as const;

function KeyList(
  props: Listed & { readonly name: keyof typeof keyLists; readonly database: number },
): JSX.Element | null {
  const [rows, footer] = useList(props, props.name);
  const [title, note] = keyLists[props.name];
  if (rows.length === 0) return null;
  return (
    <Section title={title} isWide note={note}>
      <Balances database={props.database} rows={rows} footer={footer} />
    </Section>
  );
}

const rowsAtFirst = 10;

export interface BalanceRow extends KeyBalance {
  /** The zone of its windows. Undefined shows their end in that of the browser. */
  readonly zone?: string | undefined;
  /** True for a counter that a rule foresees, but that does not exist. */
  readonly isMissing?: boolean;
}

interface BalancesProps {
  readonly database: number;
  readonly rows: readonly BalanceRow[];
  /** Follows the table once it shows all rows. */
  readonly footer?: JSX.Element;
}

export function Balances({ database, rows, footer }: BalancesProps): JSX.Element {
  const [shown, setShown] = useState(rowsAtFirst);
  const hasQuotas = rows.some(({ limit }) => limit !== null);
  const hasWindows = rows.some(({ windowEndMs }) => windowEndMs !== null);
  const numbers = [
    rows.every(({ isQuota }) => isQuota) ? "Used" : "Value",
    "Held",
    "Available",
    ...(hasQuotas ? ["Limit", "Share"] : []),
    ...(hasWindows ? ["Resets"] : []),
  ];
  return (
    <>
      <Table class="stacked" columns={["Key", ...numbers.map((number) => ({ number }))]}>
        {rows.slice(0, shown).map(({ key, value, held, left, limit, isQuota, windowEndMs, zone, isMissing }) => (
          <tr key={key}>
            <th scope="row">
              {value === null ? <Name text={key} /> : <CounterName database={database} name={key} />}
              {value === null && (
                <span class="note"> {isMissing === true ? "does not exist" : "hash, set or string"}</span>
              )}
            </th>
            <Amount name={isQuota ? "used" : "value"} text={value} />
            <Amount name="held" text={held === "0" ? null : held} />
            <Amount name="available" text={left} />
            {hasQuotas && <Amount name="limit" text={limit} />}
            {hasQuotas && (
              <td class="number whole">{limit !== null && <Meter share={usedShare({ left, limit })} />}</td>
            )}
            {hasWindows && (
              <td class="number time" data-name="resets">
                {windowEndMs !== null && moment(Number(windowEndMs), zone)}
              </td>
            )}
          </tr>
        ))}
      </Table>
      {rows.length > shown ? <ShowMore count={rows.length - shown} onClick={() => setShown(Infinity)} /> : footer}
    </>
  );
}

interface TaggedKeysProps {
  readonly database: number;
  readonly tag: string;
  /** The counter whose view this is part of. Its row has the same figures as the rest of that view. */
  readonly own: KeyBalance;
  /** Changes when the user has changed something. */
  readonly news: unknown;
}

/** The keys that share a hash tag, such as the credit and the quotas of one customer. */
export function TaggedKeys({ database, tag, own, news }: TaggedKeysProps): JSX.Element | null {
  const query = { database: String(database), tag, separator: "" };
  const { found: summary, atMs, isReading, again } = useRead(tag, (isWanted) => readSummary(query, isWanted), news);
  if (summary === undefined || summary.total.count < 2) return null;
  const note = (
    <>
      {integer(String(summary.total.count))} keys with <Name text={`{${tag}}`} />, the others as of {clock(atMs)}{" "}
      <Refresh what="the keys" isReading={isReading} onClick={again} />
    </>
  );
  return (
    <Section title={`Keys of customer ${tag}`} isWide note={note}>
      <TaggedRows {...{ database, own, query, summary }} />
    </Section>
  );
}

function TaggedRows({ database, own, ...listed }: Listed & Pick<TaggedKeysProps, "database" | "own">): JSX.Element {
  const [rows, footer] = useList(listed, "keys");
  return <Balances database={database} rows={rows.map((row) => (row.key === own.key ? own : row))} footer={footer} />;
}
