/** The latest changes of a counter, from the archive. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { integer, moment } from "./format.ts";
import { type CounterProps, Name, Refresh, Section, Table } from "./parts.tsx";
import { ask } from "./server.ts";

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

const changesShown = 20;

/**
 * Shows a counter's history. The node starts a separate process to read the archive, so the history is read once, and
 * again only on request.
 */
export function History({ database, name }: CounterProps): JSX.Element {
  const [found, setFound] = useState<readonly Change[] | Error>();
  const [attempt, setAttempt] = useState(0);
  useEffect(() => {
    const path = `/v1/counters/${encodeURIComponent(name)}/history?database=${database}&limit=${changesShown}`;
    ask<{ readonly changes: readonly Change[] }>("GET", path).then(
      ({ changes }) => setFound(changes.toReversed()),
      (error: unknown) => setFound(error as Error),
    );
  }, [database, name, attempt]);
  const again = (): void => {
    setFound(undefined);
    setAttempt((count) => count + 1);
  };
  return (
    <Section
      title="History"
      isWide
      note={
        <>
          newest first <Refresh what="the history" isReading={found === undefined} onClick={again} />
        </>
      }
    >
      {found === undefined && <p class="note">Reading the archive …</p>}
      {found instanceof Error && <p class="note">{found.message}</p>}
      {Array.isArray(found) && found.length === 0 && <p class="note">No changes in the last week.</p>}
      {Array.isArray(found) && found.length > 0 && (
        <Table class="stacked" columns={["Time", { number: "Change" }, { number: "Value" }, "Request"]}>
          {(found as readonly Change[]).map(changeRow)}
        </Table>
      )}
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
