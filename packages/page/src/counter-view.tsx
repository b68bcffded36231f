/** The view of one counter: its value, limit, grants, holds, rules and history. */
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { commandOf, maySetRule } from "./actions.tsx";
import { Alike } from "./alike.tsx";
import type { BoundChoice } from "./bound-change.ts";
import { ChangeBounds } from "./bounds-dialog.tsx";
import { Chart } from "./chart.tsx";
import { useCurve } from "./day-view.tsx";
import { clock, duration, integer, moment, ruleName, ruleValue } from "./format.ts";
import { gather } from "./gather.ts";
import { History } from "./history.tsx";
import { HoldTable } from "./holds.tsx";
import { TaggedKeys } from "./keys-view.tsx";
import type { OpenHold, Overview } from "./overview.ts";
import { Breadcrumbs, type CounterProps, Figure, Meter, Name, ReadAgain, Section, Table } from "./parts.tsx";
import { ask, RequestFailed } from "./server.ts";
import { hashTagOf, usedShare } from "./summary.ts";

/** The reply of `GET /v1/counters/{key}/available`. */
interface Amounts {
  readonly counter: {
    readonly value: string;
    readonly min: string | null;
    readonly max: string | null;
    readonly expiresAtMs: string | null;
  };
  readonly held: string;
  readonly available: string | null;
  readonly adding: string;
  readonly room: string | null;
  readonly holds: number;
  readonly grants: readonly Readonly<Record<"id" | "amount" | "left" | "endsAtMs", string>>[];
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

interface CounterInOverview extends CounterProps {
  readonly overview: Partial<Overview>;
}

interface CounterViewProps extends CounterInOverview {
  /** Changes whenever the counter changes. */
  readonly news: unknown;
}

export function CounterView({ database, name, overview, news }: CounterViewProps): JSX.Element {
  const [amounts, changed] = useCounter(database, name, news);
  const { user, cluster } = overview;
  const title = (
    <>
      <Breadcrumbs route={{ view: "keys", database, prefix: name }} />
      <h1 class="key">
        <Name text={name} />
        {database !== 0 && <span class="note"> database {database}</span>}
      </h1>
    </>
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
  const tag = hashTagOf(name);
  return (
    <>
      {title}
      <Figures amounts={amounts} />
      <div class="grid">
        <CounterCurve database={database} name={name} overview={overview} />
        <Section title="Bounds and rules">
          <Rules amounts={amounts} />
          {user !== undefined && cluster !== undefined && maySetRule(user, name) && (
            <ChangeBounds
              {...{ database, name }}
              bounds={{ min: presentBound(amounts, "min"), max: presentBound(amounts, "max") }}
              commandOf={commandOf(overview, database)}
              onDone={changed}
            />
          )}
        </Section>
        {amounts.grants.length > 0 && <Grants grants={amounts.grants} />}
        {amounts.holds > 0 && (
          <CounterHolds database={database} name={name} count={amounts.holds} overview={overview} />
        )}
        {tag !== undefined && <TaggedKeys database={database} tag={tag} />}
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
}: CounterInOverview & { readonly count: number }): JSX.Element {
  const { oldest = [] } = overview.holds ?? {};
  const isWhole = overview.holds?.isWhole === true && oldest.every(({ omitted }) => omitted === undefined);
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
function CounterCurve({ database, name, overview: { day } }: CounterInOverview): JSX.Element {
  const path = `/v1/counters/${encodeURIComponent(name)}/curve?database=${database}&after=`;
  const { points, sinceMs = 0, isReading } = useCurve(path, day?.lastAtMs);
  const isShown = points.length > 1;
  const isWhole = (points.at(-1)?.[0] ?? 0) - sinceMs >= wholeDayMs;
  return (
    <Section title="Last day" note={isShown && !isReading && !isWhole ? `since ${clock(sinceMs)}` : undefined}>
      {isShown && <Chart names={["value"]} points={points} events={day?.events ?? []} isInteger />}
      {isReading && <p class="note">Reading the archive …</p>}
      {!isShown && !isReading && sinceMs > 0 && (
        <p class="note">This node remembers the values of the counter from now on.</p>
      )}
    </Section>
  );
}

function Figures({ amounts }: { readonly amounts: Amounts }): JSX.Element {
  const { counter, rules, available, held, adding, room } = amounts;
  const { value, min, max, expiresAtMs } = counter;
  const hasWindows = rules.some((rule) => rule.property === "EVERY" && rule.value !== "NONE");
  // As in Q.AVAILABLE, a quota counts up to its maximum, and every other counter down.
  const isQuota = available === null || (max !== null && (min === null || hasWindows));
  const [reserved, returning] = isQuota ? [adding, held] : [held, adding];
  return (
    <>
      {expiresAtMs !== null && (
        <p class="note">
          {hasWindows ? "The window ends" : "Expires"} {moment(Number(expiresAtMs))}
        </p>
      )}
      <dl class="figures">
        <Figure name={isQuota ? "Used" : "Value"}>{integer(value)}</Figure>
        {reserved !== "0" && <Figure name="Held">{integer(reserved)}</Figure>}
        {available !== null && (min ?? max) !== null && <Figure name="Left">{integer(available)}</Figure>}
        {isQuota && <Figure name="Limit">{max === null ? "Unlimited" : integer(max)}</Figure>}
        {isQuota && available !== null && max !== null && (
          <Figure name="Used or held">
            <Meter share={usedShare({ left: available, limit: max })} />
          </Figure>
        )}
        {!isQuota && room !== null && <Figure name="Room to the maximum">{integer(room)}</Figure>}
        {returning !== "0" && (
          <Figure name={isQuota ? "Will be subtracted" : "Will be added"}>{integer(returning)}</Figure>
        )}
      </dl>
    </>
  );
}

function Grants({ grants }: Pick<Amounts, "grants">): JSX.Element {
  return (
    <Section title="Grants" isWide note="spent in this order">
      <Table class="stacked" columns={["Grant", { number: "Granted" }, { number: "Left" }, { number: "Expires" }]}>
        {grants.map(({ id, amount, left, endsAtMs }) => (
          <tr key={id}>
            <th scope="row">
              <Name text={id} />
            </th>
            <td class="number" data-name="granted">
              {integer(amount)}
            </td>
            <td class="number" data-name="left">
              {integer(left)}
            </td>
            <td class="number" data-name="expires">
              <span class="note">
                {Number(endsAtMs) > Date.now() ? `in ${duration(Number(endsAtMs) - Date.now())}` : "ended, but held"},
              </span>{" "}
              {moment(Number(endsAtMs))}
            </td>
          </tr>
        ))}
      </Table>
    </Section>
  );
}

function Rules({ amounts: { rules } }: { readonly amounts: Amounts }): JSX.Element {
  if (rules.length === 0) return <p class="note">It has no bounds, and no rule names it.</p>;
  return (
    <Table class="stacked">
      {rules.map(({ property, value, prefix }) => (
        <tr key={property}>
          <th scope="row">{ruleName(property)}</th>
          <td>{ruleValue(value)}</td>
          <td class="note key">
            {prefix === null ? "of this counter" : `rule for ${prefix === "" ? "all keys" : `${prefix}…`}`}
          </td>
        </tr>
      ))}
    </Table>
  );
}
