/** The views of all keys with a prefix: as a tree with counts and sums, and by how near they are to their limits. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { clock, integer, type PrefixRoute, prefixLink } from "./format.ts";
import { CounterName, Figure, Meter, Name, Refresh, Section, Table } from "./parts.tsx";
import { ask } from "./server.ts";
import { type KeyBalance, type Summary, SummaryBuilder, usedShare } from "./summary.ts";

interface Part extends Summary {
  readonly cursor: string | null;
  readonly progress: number;
}

interface Reading {
  readonly summary?: Summary;
  /** From 0 to 1. Below 1, the summary lacks keys. */
  readonly progress: number;
  readonly atMs: number;
  readonly problem?: Error;
}

/** Reads a summary part by part, until it is complete or the view is left. Also returns a function that starts over. */
function useSummary(query: Readonly<Record<string, string>>): readonly [Reading, () => void] {
  const [reading, setReading] = useState<Reading>({ progress: 0, atMs: 0 });
  const [attempt, setAttempt] = useState(0);
  const path = `/v1/summary?${new URLSearchParams(query)}`;
  useEffect(() => {
    let isLeft = false;
    const builder = new SummaryBuilder(query["prefix"] ?? "");
    const read = (from: string): void => {
      ask<Part>("GET", path + from).then(
        (part) => {
          if (isLeft) return;
          builder.merge(part);
          setReading({ summary: builder.summary, progress: part.progress, atMs: Date.now() });
          if (part.cursor !== null) read(`&cursor=${part.cursor}`);
        },
        // Partial sums would look like complete ones.
        (error: unknown) => isLeft || setReading({ progress: 1, atMs: Date.now(), problem: error as Error }),
      );
    };
    setReading((now) => ({ ...now, progress: 0 }));
    read("");
    return () => void (isLeft = true);
  }, [path, attempt]);
  return [reading, () => setAttempt((count) => count + 1)];
}

export function KeysView({ route }: { readonly route: PrefixRoute }): JSX.Element {
  const { view, database, prefix } = route;
  const [{ summary, progress, atMs, problem }, again] = useSummary({ database: String(database), prefix });
  return (
    <>
      <p class="note" role="status">
        {progress < 1 && `Counting, ${Math.floor(progress * 100)}% done … `}
        {progress === 1 && problem === undefined && `Counted on all shards at ${clock(atMs)} `}
        <Refresh what="the keys" isReading={progress < 1} onClick={again} />
      </p>
      {problem !== undefined && <p role="alert">{problem.message}</p>}
      {summary !== undefined && (
        <div class={progress < 1 ? "stale" : undefined}>
          <Totals {...summary.total} />
          <div class="grid">
            {view === "keys" ? (
              <Tree route={route} summary={summary} />
            ) : (
              <Limits database={database} summary={summary} />
            )}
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

/** A cell with an integer. On a phone it shows its `name`, or is hidden if there is no integer. */
function Amount({ name, text }: { readonly name: string; readonly text: string | null }): JSX.Element {
  return (
    <td class={name === "available" && text !== null && Number(text) <= 0 ? "number empty" : "number"} data-name={name}>
      {text !== null && integer(text)}
    </td>
  );
}

const kindNames = {
  none: "",
  quota: "usage",
  stock: "stock or credit",
  plain: "no bounds",
  mixed: "mixed, so no sums",
};

function Tree({ route, summary }: { readonly route: PrefixRoute; readonly summary: Summary }): JSX.Element {
  const { total, prefixes, keys } = summary;
  const hidden = prefixes.reduce((rest, { count }) => rest - count, total.count - keys.length);
  return (
    <>
      {total.count === 0 && <p class="note">No keys have this prefix.</p>}
      {hidden > 0 && (
        <p class="note wide">
          Showing the first keys by name. Enter a longer prefix to see the other {integer(String(hidden))} keys.
        </p>
      )}
      {prefixes.length > 0 && (
        <Section title="Prefixes" isWide>
          <Table
            class="stacked"
            columns={[
              "Prefix",
              "Kind",
              { number: "Keys" },
              { number: "Sum" },
              { number: "Held" },
              { number: "Available" },
            ]}
          >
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
        </Section>
      )}
      {keys.length > 0 && (
        <Section title="Keys" isWide>
          <Balances database={route.database} rows={keys} />
        </Section>
      )}
    </>
  );
}

function Limits({ database, summary }: { readonly database: number; readonly summary: Summary }): JSX.Element {
  const list = (title: string, note: string, rows: readonly KeyBalance[]): JSX.Element | false =>
    rows.length > 0 && (
      <Section title={title} isWide note={note}>
        <Balances database={database} rows={rows} />
      </Section>
    );
  return (
    <>
      {summary.total.bounded === 0 && <p class="note">No counter with this prefix has a minimum or maximum.</p>}
      {list("Exhausted", "furthest over the limit first", summary.usedUp)}
      {list("Near the limit", "quotas, by share used or held", summary.nearLimit)}
      {list("Running low", "stock and credit", summary.leastLeft)}
    </>
  );
}

const rowsAtFirst = 10;

export function Balances({
  database,
  rows,
}: {
  readonly database: number;
  readonly rows: readonly KeyBalance[];
}): JSX.Element {
  const [shown, setShown] = useState(rowsAtFirst);
  const hasQuotas = rows.some(({ limit }) => limit !== null);
  const numbers = [
    rows.every(({ isQuota }) => isQuota) ? "Used" : "Value",
    "Held",
    "Available",
    ...(hasQuotas ? ["Limit", "Share"] : []),
  ];
  return (
    <>
      <Table class="stacked" columns={["Key", ...numbers.map((number) => ({ number }))]}>
        {rows.slice(0, shown).map(({ key, value, held, left, limit, isQuota }) => (
          <tr key={key}>
            <th scope="row">
              {value === null ? <Name text={key} /> : <CounterName database={database} name={key} />}
              {value === null && <span class="note"> hash, set or string</span>}
            </th>
            <Amount name={isQuota ? "used" : "value"} text={value} />
            <Amount name="held" text={held === "0" ? null : held} />
            <Amount name="available" text={left} />
            {hasQuotas && <Amount name="limit" text={limit} />}
            {hasQuotas && (
              <td class="number whole">{limit !== null && <Meter share={usedShare({ left, limit })} />}</td>
            )}
          </tr>
        ))}
      </Table>
      {rows.length > shown && (
        <button type="button" class="action" onClick={() => setShown(Infinity)}>
          Show {rows.length - shown} more
        </button>
      )}
    </>
  );
}

/** The keys that share a hash tag, such as the credit and the quotas of one customer. */
export function TaggedKeys({ database, tag }: { readonly database: number; readonly tag: string }): JSX.Element | null {
  const [{ summary, progress }, again] = useSummary({ database: String(database), tag, separator: "" });
  if (summary === undefined || summary.total.count < 2) return null;
  const note = (
    <>
      {integer(String(summary.total.count))} keys with <Name text={`{${tag}}`} />{" "}
      <Refresh what="the keys" isReading={progress < 1} onClick={again} />
    </>
  );
  return (
    <Section title={`Keys of customer ${tag}`} isWide note={note}>
      <Balances database={database} rows={summary.keys} />
    </Section>
  );
}
