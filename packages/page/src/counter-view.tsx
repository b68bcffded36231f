/** The view of one counter: its value, available amount, holds, rules and history. */
import type { ComponentChildren, JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { commandOf, maySetRule } from "./actions.tsx";
import { Alike } from "./alike.tsx";
import type { BoundChoice } from "./bound-change.ts";
import { ChangeBounds } from "./bounds-dialog.tsx";
import { Chart } from "./chart.tsx";
import { useCounterPoints } from "./day-view.tsx";
import { clock, integer } from "./format.ts";
import { gather } from "./gather.ts";
import { History } from "./history.tsx";
import { HoldTable } from "./holds.tsx";
import type { DaySection, OpenHold, Overview } from "./overview.ts";
import { Name, ReadAgain, Section } from "./parts.tsx";
import { ask, RequestFailed } from "./server.ts";

/** The reply of `GET /v1/counters/{key}/available`. */
interface Amounts {
  readonly counter: {
    readonly value: string;
    readonly min: string | null;
    readonly max: string | null;
    readonly expiresAtMs: string | null;
  };
  readonly held: string;
  readonly available: string;
  readonly adding: string;
  readonly room: string | null;
  readonly holds: number;
  readonly rules: readonly { readonly property: string; readonly value: string; readonly prefix: string | null }[];
}

/** Changes that come within this time are shown together. */
const gatherMs = 200;

/** Reads the counter, and again whenever `news` changes. Also returns a function that triggers a reload. */
function useCounter(database: number, name: string, news: unknown): readonly [Amounts | Error | undefined, () => void] {
  const [amounts, setAmounts] = useState<Amounts | Error>();
  const changed = useRef<() => void>(() => undefined);
  useEffect(() => {
    const key = encodeURIComponent(name);
    if (name === "." || name === "..") {
      // Browsers treat these names as directories in a URL.
      const line = `redis-cli${database === 0 ? "" : ` -n ${database}`} Q.INFO ${name}`;
      setAmounts(new Error(`no address can have the name "${name}". In a terminal: ${line}`));
      return undefined;
    }
    const load = (): Promise<void> =>
      ask<Amounts>("GET", `/v1/counters/${key}/available?database=${database}`).then(setAmounts, (error: unknown) => {
        // Keep showing the last state while the node does not answer.
        if (error instanceof RequestFailed) setAmounts(error);
      });
    const loads = gather(gatherMs, load);
    changed.current = loads.changed;
    return loads.end;
  }, [database, name]);
  useEffect(() => changed.current(), [database, name, news]);
  return [amounts, () => changed.current()];
}

export function CounterView({
  database,
  name,
  overview,
  news,
}: {
  readonly database: number;
  readonly name: string;
  readonly overview: Partial<Overview>;
  /** Changes whenever the counter changes. */
  readonly news: unknown;
}): JSX.Element {
  const [amounts, changed] = useCounter(database, name, news);
  const { user, cluster } = overview;
  const title = (
    <h1 class="counter key">
      <Name text={name} />
      {database !== 0 && <span class="note"> database {database}</span>}
    </h1>
  );
  if (amounts === undefined) return title;
  if (amounts instanceof Error) {
    return (
      <>
        {title}
        <p role="alert">{amounts.message}</p>
        {user !== undefined && amounts instanceof RequestFailed && amounts.code === "NOT_FOUND" && (
          <Alike database={database} text={name} user={user} />
        )}
      </>
    );
  }
  const { value, min, expiresAtMs } = amounts.counter;
  return (
    <>
      {title}
      <dl class="figures">
        <Figure name="Value">{integer(value)}</Figure>
        {min !== null && <Figure name="Available">{integer(amounts.available)}</Figure>}
        {amounts.held !== "0" && <Figure name="Held">{integer(amounts.held)}</Figure>}
        {amounts.room !== null && <Figure name="Room to the maximum">{integer(amounts.room)}</Figure>}
        {amounts.adding !== "0" && <Figure name="Will be added">{integer(amounts.adding)}</Figure>}
      </dl>
      <div class="grid">
        <CounterCurve database={database} name={name} day={overview.day} />
        <Section title="Bounds and rules">
          <Rules amounts={amounts} />
          {expiresAtMs !== null && <p>Expires {new Date(Number(expiresAtMs)).toLocaleString()}.</p>}
          {user !== undefined && cluster !== undefined && maySetRule(user, name) && (
            <ChangeBounds
              {...{ database, name }}
              bounds={{ min: presentBound(amounts, "min"), max: presentBound(amounts, "max") }}
              commandOf={commandOf(overview, database)}
              onDone={changed}
            />
          )}
        </Section>
        {amounts.holds > 0 && (
          <CounterHolds database={database} name={name} count={amounts.holds} overview={overview} />
        )}
        <History database={database} name={name} />
      </div>
    </>
  );
}

function presentBound({ counter, rules }: Amounts, end: "min" | "max"): BoundChoice {
  const own = rules.find(({ property, prefix }) => property === end.toUpperCase() && prefix === null);
  return { text: counter[end] ?? "", isNone: own?.value === "NONE" };
}

/**
 * The open holds of a counter. They update live if the overview has all holds. Otherwise the node has to scan every
 * hold, so they are reloaded only on request.
 */
function CounterHolds({
  database,
  name,
  count,
  overview,
}: {
  readonly database: number;
  readonly name: string;
  readonly count: number;
  readonly overview: Partial<Overview>;
}): JSX.Element {
  const { oldest = [], isWhole = false } = overview.holds ?? {};
  const [found, setFound] = useState<readonly OpenHold[]>();
  const [attempt, setAttempt] = useState(0);
  const again = (): void => setAttempt((times) => times + 1);
  useEffect(() => {
    if (!isWhole) void listHolds(database, name).then(setFound);
  }, [database, name, isWhole, attempt]);
  const its = isWhole
    ? oldest.filter((hold) => hold.database === database && hold.amounts.some(({ key }) => key === name))
    : found;
  const note = (
    <>
      {integer(String(count))} open, the oldest first{" "}
      {!isWhole && <ReadAgain what="the holds" isReading={found === undefined} onClick={again} />}
    </>
  );
  return (
    <Section title="Holds" isWide note={note}>
      {its !== undefined && its.length === 0 && <p class="note">You may not read the names of these holds.</p>}
      {its !== undefined && its.length > 0 && <HoldTable holds={its} overview={overview} onReleased={again} />}
    </Section>
  );
}

interface ListedHold extends Omit<OpenHold, "database" | "openedAtMs" | "endsAtMs"> {
  readonly openedAtMs: string;
  readonly endsAtMs: string;
}

async function listHolds(database: number, name: string): Promise<readonly OpenHold[]> {
  const path = `/v1/holds?database=${database}&counter=${encodeURIComponent(name)}`;
  // If the list fails, the view still shows the amounts.
  const { holds } = await ask<{ readonly holds: readonly ListedHold[] }>("GET", path).catch(() => ({ holds: [] }));
  return holds.map((hold) => {
    return { ...hold, database, openedAtMs: Number(hold.openedAtMs), endsAtMs: Number(hold.endsAtMs) };
  });
}

/**
 * A chart that spans at least this time counts as a whole day. A shorter one means that the archive lacks the earlier
 * values, or that there is no archive.
 */
const wholeDayMs = 23.5 * 3_600_000;

/**
 * The chart of a counter's last day. The node tracks busy and scarce counters, and others from the first visit to their
 * page. Earlier values come from the archive.
 */
function CounterCurve({
  database,
  name,
  day,
}: {
  readonly database: number;
  readonly name: string;
  readonly day: DaySection | undefined;
}): JSX.Element {
  const path = `/v1/counters/${encodeURIComponent(name)}/curve?database=${database}&after=`;
  const { points, sinceMs, isReading } = useCounterPoints(path, day?.lastAtMs) ?? unread;
  const isShown = points.length > 1;
  const isWhole = (points.at(-1)?.[0] ?? 0) - sinceMs >= wholeDayMs;
  return (
    <Section title="Last day" note={isShown && !isReading && !isWhole ? `since ${clock(sinceMs)}` : undefined}>
      {isShown && <Chart names={["value"]} points={points} events={day?.events ?? []} />}
      {isReading && <p class="note">Reading the archive …</p>}
      {!isShown && !isReading && sinceMs > 0 && (
        <p class="note">This node remembers the values of the counter from now on.</p>
      )}
    </Section>
  );
}

/** The state before the first answer. */
const unread = { points: [], sinceMs: 0, isReading: false } as const;

function Figure({ name, children }: { readonly name: string; readonly children: ComponentChildren }): JSX.Element {
  return (
    <div>
      <dt>{name}</dt>
      <dd>{children}</dd>
    </div>
  );
}

function Rules({ amounts: { rules } }: { readonly amounts: Amounts }): JSX.Element {
  if (rules.length === 0) return <p class="note">It has no bounds, and no rule names it.</p>;
  return (
    <table>
      <tbody>
        {rules.map(({ property, value, prefix }) => (
          <tr key={property}>
            <th scope="row">{names[property] ?? property}</th>
            <td class="number">{/^-?\d+$/.test(value) ? integer(value) : value.toLowerCase()}</td>
            <td class="note">
              {prefix === null ? "of this counter" : `rule for ${prefix === "" ? "all keys" : `${prefix}…`}`}
            </td>
          </tr>
        ))}
      </tbody>
    </table>
  );
}

const names: Readonly<Record<string, string>> = {
  MIN: "Minimum",
  MAX: "Maximum",
  ONLYUP: "Only up",
  OVERDRAFT: "Overdraft",
  RETENTION: "Remembers requests for",
  REFUSALS: "Remembers refusals for",
  EVERY: "Begins anew every",
};
