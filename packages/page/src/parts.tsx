/** Small parts that several views use. */
import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import { counterLink, integer, type PrefixRoute, prefixLink } from "./format.ts";
import { type ClusterSection, ownShards } from "./overview.ts";
import { visibleText } from "./visible-text.ts";

export function Section({
  title,
  note,
  isWide = false,
  children,
}: {
  readonly title: string;
  readonly note?: ComponentChildren;
  readonly isWide?: boolean;
  readonly children: ComponentChildren;
}): JSX.Element {
  return (
    <section class={isWide ? "wide" : undefined} aria-label={title} tabIndex={-1}>
      <header>
        <h2>{visibleText(title)}</h2>
        {note !== undefined && <p class="note">{note}</p>}
      </header>
      {children}
    </section>
  );
}

/** The heading of a column. Null stands for a column of buttons. */
type Column = string | { readonly number: string } | null;

/** A table whose rows are its children. Without `columns`, it has no headings. */
export function Table(props: {
  readonly class?: string;
  readonly columns?: readonly Column[];
  readonly children: ComponentChildren;
}): JSX.Element {
  return (
    <table class={props.class}>
      {props.columns !== undefined && (
        <thead>
          <tr>{props.columns.map(headingOf)}</tr>
        </thead>
      )}
      <tbody>{props.children}</tbody>
    </table>
  );
}

function headingOf(column: Column): JSX.Element {
  if (column === null) return <td key="" />;
  const isNumber = typeof column === "object";
  const text = isNumber ? column.number : column;
  return (
    <th key={text} scope="col" class={isNumber ? "number" : undefined}>
      {text}
    </th>
  );
}

/** Integers with more digits may wrap between their groups, or a few of them would be wider than any screen. */
const unbrokenDigitsMax = 12;

/** A cell with an integer. On a phone it shows its `name`, or is hidden if there is no integer. */
export function Amount(props: {
  readonly name: string;
  readonly text: string | null;
  readonly children?: ComponentChildren;
}): JSX.Element {
  const { name, text, children } = props;
  const isEmpty = name === "available" && text !== null && Number(text) <= 0;
  const isLong = (text?.length ?? 0) > unbrokenDigitsMax;
  const shown = text === null ? null : integer(text);
  return (
    <td class={`number${isEmpty ? " empty" : ""}${isLong ? " long" : ""}`} data-name={name}>
      {isLong ? shown?.replaceAll("\u202f", "\u2009") : shown}
      {children}
    </td>
  );
}

/** A command that the user can copy. */
export function Command({ text }: { readonly text: string }): JSX.Element {
  const [isCopied, setCopied] = useState(false);
  const copy = (): void => {
    // Only pages that came by TLS or from this machine may use the clipboard.
    void navigator.clipboard?.writeText(text).then(() => setCopied(true));
  };
  return (
    <span class="command">
      <code>{text}</code>
      {navigator.clipboard !== undefined && (
        <button type="button" class="quiet" onClick={copy} aria-label={`${isCopied ? "Copied" : "Copy"} ${text}`}>
          {isCopied ? "Copied" : "Copy"}
        </button>
      )}
    </span>
  );
}

/** A name chosen by a client. Its text direction is isolated, and its spaces are preserved. */
export function Name({ text }: { readonly text: string }): JSX.Element {
  return <bdi class="name">{visibleText(text)}</bdi>;
}

/** Identifies a counter. */
export interface CounterProps {
  readonly database: number;
  readonly name: string;
}

interface LinkProps extends CounterProps {
  readonly kind?: "counter" | "customer";
}

export function CounterName({ database, name, kind }: LinkProps): JSX.Element {
  return (
    <a href={counterLink(database, name, kind)} class="key">
      <Name text={name} />
      {database !== 0 && <span class="note"> database {database}</span>}
    </a>
  );
}

/** The first cell of a row about a counter. */
export function CounterHeading(counter: LinkProps): JSX.Element {
  return (
    <th scope="row">
      <CounterName {...counter} />
    </th>
  );
}

export function Refresh(props: {
  readonly what: string;
  readonly isReading: boolean;
  readonly onClick: () => void;
}): JSX.Element {
  const { what, isReading, onClick } = props;
  return (
    <button type="button" class="action" aria-label={`Refresh ${what}`} disabled={isReading} onClick={onClick}>
      Refresh
    </button>
  );
}

/** A button that continues a list. `count` is the number of further rows, if it is known. */
export function ShowMore(props: {
  readonly count?: number;
  readonly isReading?: boolean;
  readonly onClick: () => void;
}): JSX.Element {
  const { count, isReading = false, onClick } = props;
  return (
    <button type="button" class="action" aria-disabled={isReading} onClick={() => !isReading && onClick()}>
      {isReading ? "Reading …" : count === undefined ? "Show more" : `Show ${count} more`}
    </button>
  );
}

export function Figure({
  name,
  children,
}: {
  readonly name: string;
  readonly children: ComponentChildren;
}): JSX.Element {
  return (
    <div>
      <dt>{name}</dt>
      <dd>{children}</dd>
    </div>
  );
}

/** The share of a limit, as a bar and in percent. It says 100 % only once the limit is reached. */
export function Meter({ share }: { readonly share: number }): JSX.Element {
  const percent = Math.min(Math.round(share * 100), share < 1 ? 99 : Infinity);
  return (
    <span class={`meter${share >= 1 ? " bad" : share >= 0.9 ? " warning" : ""}`}>
      <span class="track">
        <span style={{ width: `${Math.max(0, Math.min(100, percent))}%` }} />
      </span>
      <span>{percent}%</span>
    </span>
  );
}

/** Links to all prefixes of `route.prefix` that end in a colon. */
export function Breadcrumbs({ route }: { readonly route: PrefixRoute }): JSX.Element {
  return (
    <nav class="breadcrumbs" aria-label="Parent prefixes">
      <a href={prefixLink({ ...route, prefix: "" })}>All keys</a>
      {Array.from(route.prefix.matchAll(/[^:]*:/gy), ({ 0: part, index }) => (
        <a key={index} href={prefixLink({ ...route, prefix: route.prefix.slice(0, index + part.length) })}>
          <Name text={part} />
        </a>
      ))}
    </nav>
  );
}

export function hasAllShards(cluster: ClusterSection | undefined): boolean {
  return cluster === undefined || ownShards(cluster) === cluster.shards.length;
}

export function MissingShards({ cluster }: { readonly cluster: ClusterSection }): JSX.Element | null {
  const [own, { shards }] = [ownShards(cluster), cluster];
  if (own === shards.length) return null;
  return (
    <p class="note wide">
      This node has {own} of {shards.length} shards, and this view lists only their counters and holds.{" "}
      <a href="#/limits/">See limits for the whole cluster</a>
    </p>
  );
}
