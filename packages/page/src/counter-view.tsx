/** The view of one counter: its value, limit, grants, holds, rules and history. */
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { commandOf, maySetRule } from "./actions.tsx";
import { Alike } from "./alike.tsx";
import { type CounterAmounts, isQuota as countsUp } from "./books.ts";
import type { BoundChoice } from "./bound-change.ts";
import { ChangeBounds } from "./bounds-dialog.tsx";
import { Chart } from "./chart.tsx";
import { readCustomer } from "./customer-view.tsx";
import { useCurve } from "./day-view.tsx";
import { clock, counterLink, integer, moment, ruleName, ruleValue } from "./format.ts";
import { gather } from "./gather.ts";
import { Grants } from "./grants.tsx";
import { History } from "./history.tsx";
import { CounterHolds } from "./holds.tsx";
import { TaggedKeys } from "./keys-view.tsx";
import type { Overview, UserSection } from "./overview.ts";
import { Breadcrumbs, type CounterProps, Figure, Meter, Name, Section, Table } from "./parts.tsx";
import { ask, RequestFailed } from "./server.ts";
import { hashTagOf, usedShare } from "./summary.ts";

type OfCounter = "value" | "min" | "max" | "expiresAtMs";

/** The reply of `GET /v1/counters/{key}/available`. */
interface Amounts extends Omit<CounterAmounts, OfCounter> {
  readonly counter: Pick<CounterAmounts, OfCounter>;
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
      setAmounts(new Error(`browsers cannot request a key named "${name}". In a terminal, run: ${line}`));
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
  const tag = hashTagOf(name);
  const title = (
    <>
      <Breadcrumbs route={{ view: "keys", database, prefix: name }} />
      <header class="title">
        <h1 class="key">
          <Name text={name} />
          {database !== 0 && <span class="note"> database {database}</span>}
        </h1>
        {tag !== undefined && (
          <a href={counterLink(database, `{${tag}}`, "customer")}>
            Customer <Name text={tag} />
          </a>
        )}
      </header>
    </>
  );
  if (amounts === undefined) return title;
  if (amounts instanceof Error) {
    return (
      <>
        {title}
        {user !== undefined && amounts instanceof RequestFailed && amounts.code !== "NOT_AN_INTEGER" ? (
          <NoCounter {...{ database, name, user }} problem={amounts} />
        ) : (
          <p role="alert">{amounts.message}</p>
        )}
      </>
    );
  }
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
        {amounts.grants.length > 0 && (
          <Grants {...{ database, overview }} counters={[{ key: name, grants: amounts.grants }]} onDone={changed} />
        )}
        {amounts.holds > 0 && <CounterHolds {...{ database, overview }} names={[name]} onReleased={changed} />}
        {tag !== undefined && <TaggedKeys database={database} tag={tag} />}
        <History database={database} name={name} />
      </div>
    </>
  );
}

/** Opens the customer with this name if it has keys. Otherwise it shows the problem, and counters with similar names. */
function NoCounter(props: CounterProps & { readonly user: UserSection; readonly problem: RequestFailed }): JSX.Element {
  const { database, name, user, problem } = props;
  const [isNoCustomer, setNoCustomer] = useState(false);
  useEffect(() => {
    let isShown = true;
    const customer = /^\{[^}]+\}$/.test(name) ? name : `{${name}}`;
    readCustomer({ database, name: customer }, user).then(
      ({ keys }) =>
        isShown && keys.length > 0
          ? location.replace(counterLink(database, customer, "customer"))
          : setNoCustomer(true),
      () => setNoCustomer(true),
    );
    return () => void (isShown = false);
  }, []);
  if (!isNoCustomer) return <p class="note">Searching …</p>;
  return (
    <>
      <p role="alert">{problem.message}</p>
      {problem.code === "NOT_FOUND" && <Alike database={database} text={name} user={user} />}
    </>
  );
}

function presentBound({ counter, rules }: Amounts, end: "min" | "max"): BoundChoice {
  const own = rules.find(({ property, prefix }) => property === end.toUpperCase() && prefix === null);
  return { text: counter[end] ?? "", isNone: own?.value === "NONE" };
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
    <Section title="Last 24 hours" note={isShown && !isReading && !isWhole ? `since ${clock(sinceMs)}` : undefined}>
      {isShown && <Chart names={["value"]} points={points} isInteger />}
      {isReading && <p class="note">Reading the archive …</p>}
      {!isShown && !isReading && sinceMs > 0 && <p class="note">This node is now recording this counter's values.</p>}
    </Section>
  );
}

function Figures({ amounts }: { readonly amounts: Amounts }): JSX.Element {
  const { counter, rules, available, held, adding, room } = amounts;
  const { value, min, max, expiresAtMs } = counter;
  const hasWindows = rules.some((rule) => rule.property === "EVERY" && rule.value !== "NONE");
  const isQuota = countsUp({ ...amounts, ...counter }, hasWindows);
  const [reserved, returning] = isQuota ? [adding, held] : [held, adding];
  return (
    <>
      {expiresAtMs !== null && (
        <p class="note">
          {hasWindows ? "Window ends" : "Expires"} {moment(Number(expiresAtMs))}
        </p>
      )}
      <dl class="figures">
        <Figure name={isQuota ? "Used" : "Value"}>{integer(value)}</Figure>
        {reserved !== "0" && <Figure name="Held">{integer(reserved)}</Figure>}
        {available !== null && (min ?? max) !== null && <Figure name="Available">{integer(available)}</Figure>}
        {isQuota && <Figure name="Limit">{max === null ? "Unlimited" : integer(max)}</Figure>}
        {isQuota && available !== null && max !== null && (
          <Figure name="Used or held">
            <Meter share={usedShare({ left: available, limit: max })} />
          </Figure>
        )}
        {!isQuota && room !== null && <Figure name="Headroom">{integer(room)}</Figure>}
        {returning !== "0" && (
          <Figure name={isQuota ? "Will be subtracted" : "Will be added"}>{integer(returning)}</Figure>
        )}
      </dl>
    </>
  );
}

function sourceOf(property: string, prefix: string | null): string {
  if (prefix === null) return "key rule";
  return property === "PERIOD" ? "customer setting" : `rule for ${prefix === "" ? "all keys" : `${prefix}…`}`;
}

function Rules({ amounts: { rules } }: { readonly amounts: Amounts }): JSX.Element {
  if (rules.length === 0) return <p class="note">No bounds or rules apply to this counter.</p>;
  // The period of a customer replaces the windows of the rule.
  const hasPeriod = rules.some(({ property }) => property === "PERIOD");
  return (
    <Table class="stacked properties">
      {rules
        .filter(({ property }) => property !== "EVERY" || !hasPeriod)
        .map(({ property, value, prefix }) => (
          <tr key={property}>
            <th scope="row">{ruleName(property)}</th>
            <td>{ruleValue(value)}</td>
            <td class="note key">{sourceOf(property, prefix)}</td>
          </tr>
        ))}
    </Table>
  );
}
