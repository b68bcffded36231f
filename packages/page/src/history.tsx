/** The latest changes of a counter, from the archive. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { clock, integer, moment } from "./format.ts";
import { type CounterProps, Name, Refresh, Section, ShowMore, Table } from "./parts.tsx";
import { ReadProblem, useRead } from "./reading.tsx";
import { ask, isPassing } from "./server.ts";

interface Change {
  readonly at: string;
  readonly change: string | null;
  readonly value: string | null;
  readonly operation: string;
  readonly requests: number;
  readonly user: string | null;
  readonly idempotencyKey: string | null;
  readonly holds: readonly { readonly id: string; readonly owner: string | null }[];
  readonly position: string;
}

const changesAtFirst = 20;
const changesMax = 500;

/**
 * Shows a counter's history. The node starts a separate process to read the archive, so the history is read once, and
 * again only on request.
 */
export function History({ database, name }: CounterProps): JSX.Element {
  const [limit, setLimit] = useState(changesAtFirst);
  const path = `/v1/counters/${encodeURIComponent(name)}/history?database=${database}&limit=${limit}`;
  const { found, atMs, problem, isReading, again } = useRead(path, () =>
    ask<{ readonly changes: readonly Change[] }>("GET", path),
  );
  const changes = found?.changes.toReversed();
  const note = (
    <>
      {changes?.length === limit ? `the latest ${limit}` : "newest first"}
      {changes !== undefined && `, as of ${clock(atMs)}`}{" "}
      <Refresh what="the history" isReading={isReading} onClick={again} />
    </>
  );
  return (
    <Section title="History" isWide note={note}>
      {isReading && <p class="note">Reading the archive …</p>}
      {problem !== undefined &&
        (isPassing(problem) ? <ReadProblem problem={problem} /> : <p class="note">{problem.message}</p>)}
      {changes?.length === 0 && <p class="note">No changes in the last week.</p>}
      {changes !== undefined && changes.length > 0 && (
        <Table class="stacked" columns={["Time", { number: "Change" }, { number: "Value" }, "Request"]}>
          {changes.map(changeRow)}
        </Table>
      )}
      {changes?.length === limit && limit < changesMax && <ShowMore onClick={() => setLimit(changesMax)} />}
    </Section>
  );
}

function changeRow({
  at,
  change,
  value,
  operation,
  requests,
  user,
  idempotencyKey,
  holds,
  position,
}: Change): JSX.Element {
  const who = idempotencyKey ?? holds.map(({ id, owner }) => (owner === null ? id : `${id} of ${owner}`)).join(", ");
  return (
    <tr key={`${position}:${at}:${value}`}>
      <th scope="row">{moment(Date.parse(at))}</th>
      <td class="number" data-name="change">
        {change === null ? "–" : integer(change).replace("-", "\u2212")}
      </td>
      <td class="number" data-name="value">
        {value === null ? "–" : integer(value)}
      </td>
      <td class="key">
        {operation}
        {requests > 1 && ` × ${requests}`}{" "}
        {who !== "" && (
          <span class="note">
            <Name text={who} />
          </span>
        )}
        {user !== null && <span class="note"> by {user}</span>}
      </td>
    </tr>
  );
}
