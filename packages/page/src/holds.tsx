/** A table of open holds, with a button to release each one that the user may release. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { commandOf, mayChange, ReleaseHold } from "./actions.tsx";
import { duration, integer } from "./format.ts";
import type { OpenHold, Overview, UserSection } from "./overview.ts";
import { CounterName, Name, Table } from "./parts.tsx";

/** Returns the current time, updated every `everyMs`, so that ages keep growing. */
function useNow(everyMs: number): number {
  const [nowMs, setNow] = useState(Date.now());
  useEffect(() => {
    const timer = window.setInterval(() => setNow(Date.now()), everyMs);
    return () => window.clearInterval(timer);
  }, [everyMs]);
  return nowMs;
}

const mayRelease = (user: UserSection, { id, amounts }: OpenHold): boolean =>
  [id, ...amounts.map(({ key }) => key)].every((key) => mayChange(user, key));

export function HoldTable({
  holds,
  overview,
  onReleased,
}: {
  readonly holds: readonly OpenHold[];
  readonly overview: Partial<Overview>;
  /** Called after a release, so that a list that does not update live can reload. */
  readonly onReleased?: () => void;
}): JSX.Element {
  const { user, cluster } = overview;
  const nowMs = useNow(1_000);
  return (
    <Table class="holds stacked" columns={["Hold", "Owner", "Held", { number: "Age" }, { number: "Ends in" }, null]}>
      {holds.map((hold) => (
        <tr key={`${hold.database}:${hold.id}`}>
          <th scope="row" class="key">
            <Name text={hold.id} />
          </th>
          <td data-name="owner">{hold.owner === null ? <span class="note">none</span> : <Name text={hold.owner} />}</td>
          <td class="whole">
            {hold.amounts.map(({ key, delta }) => (
              <span key={key} class="amount">
                {integer(delta.replace(/^-/, ""))} <span class="note">{delta.startsWith("-") ? "of" : "to"}</span>{" "}
                <CounterName database={hold.database} name={key} />
              </span>
            ))}
            {hold.omitted !== undefined && <span class="amount note">{hold.omitted} not shown</span>}
          </td>
          <td class="number" data-name="age">
            {duration(nowMs - hold.openedAtMs)}
          </td>
          <td class="number" data-name="ends in">
            {duration(hold.endsAtMs - nowMs)}
          </td>
          <td class="number">
            {user !== undefined && cluster !== undefined && mayRelease(user, hold) && (
              <ReleaseHold hold={hold} commandOf={commandOf(overview, hold.database)} onDone={onReleased} />
            )}
          </td>
        </tr>
      ))}
    </Table>
  );
}
