/** The windows of one key: a bar for each, and the same as a table. */
import type { JSX } from "preact";
import type { CustomerKey, KeptWindow } from "./books.ts";
import { compact, day, integer, knownZone, moment } from "./format.ts";
import { Amount, Name, Section, Table } from "./parts.tsx";

/** A year of months and the current one. The table has all. */
const barsMax = 13;

interface WindowsProps extends CustomerKey {
  /** The zone in which times are shown. */
  readonly zone: string;
}

export function Windows({ of: { key, sinceMs, windows, resets } }: { readonly of: CustomerKey }): JSX.Element {
  const zone = knownZone(resets?.zone ?? "UTC");
  const kept = sinceMs === null ? "no longer kept" : `complete since ${day(Number(sinceMs), zone)}`;
  return (
    <Section title={`Usage of ${key}`} note={`${kept}; times in ${zone}`}>
      <Bars windows={windows.slice(-barsMax)} zone={zone} />
      <ul class="legend windows" aria-hidden>
        {Object.entries({ final: "final", closed: "not final: still held", open: "current", limit: "limit" }).map(
          ([kind, name]) => (
            <li key={kind}>
              <i class={kind} /> {name}
            </li>
          ),
        )}
      </ul>
      <details>
        <summary>Table</summary>
        <Table class="stacked" columns={["From", "To", { number: "Used" }, { number: "Limit" }, "State"]}>
          {windows.toReversed().map((window, index) => (
            <tr key={index}>
              <th scope="row" title={spanText(window, zone)}>
                {boundaryText(window.startMs, zone, "numeric")}
              </th>
              <td data-name="to">{boundaryText(window.endMs, zone, "numeric")}</td>
              <Amount name="used" text={window.used} />
              <Amount name="limit" text={window.limit}>
                {window.limit === null && "none"}
              </Amount>
              <td>
                <Name text={stateText(window)} />
              </td>
            </tr>
          ))}
        </Table>
      </details>
    </Section>
  );
}

function stateText({ state, holds, holdIds }: KeptWindow): string {
  if (state !== "closed") return state === "open" ? "current" : "final";
  if (holds === 0) return "not final";
  return `not final: held by ${holdIds.length === holds ? holdIds.join(", ") : `${holds} holds`}`;
}

function spanText({ startMs, endMs }: KeptWindow, zone: string): string {
  return `${moment(Number(startMs), zone)} to ${moment(Number(endMs), zone)}`;
}

/** Formats the start or end of a window: its day, and its time unless that is midnight. */
function boundaryText(atMs: string, timeZone: string, year?: "numeric"): string {
  const date = new Date(Number(atMs));
  const time = date.toLocaleTimeString("en-GB", { timeZone }).replace(/:00$/, "");
  const text = date.toLocaleDateString("en-GB", { day: "numeric", month: "short", year, timeZone });
  return time === "00:00" ? text : `${text}, ${time}`;
}

function Bars({ windows, zone }: Pick<WindowsProps, "windows" | "zone">): JSX.Element {
  const most = Math.max(1, ...windows.map(({ used }) => Number(used)));
  // A limit far above all use would flatten the bars.
  const limits = windows.map(({ limit }) => Number(limit)).filter((limit) => limit <= 4 * most);
  const top = Math.max(most, ...limits);
  const height = (amount: string): string => `${(100 * Math.max(0, Number(amount))) / top}%`;
  return (
    <ol class={windows.length > 7 ? "bars many" : "bars"} aria-label="Usage by window">
      {windows.map((window, index) => {
        const { startMs, used, limit, state } = window;
        const text = `${spanText(window, zone)}: ${integer(used)} used, ${stateText(window)}`;
        const isAfterGap = index > 0 && windows[index - 1]?.endMs !== startMs;
        return (
          <li key={index} class={isAfterGap ? "after-gap" : undefined} title={text} aria-label={text}>
            <span class="plot">
              {limit !== null && Number(limit) <= top && <span class="limit" style={{ height: height(limit) }} />}
              <span class={state} style={{ height: height(used) }}>
                <b>{compact(Number(used))}</b>
              </span>
            </span>
            <time>{boundaryText(startMs, zone)}</time>
          </li>
        );
      })}
    </ol>
  );
}
