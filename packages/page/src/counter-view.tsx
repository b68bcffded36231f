/** The view of one counter: its value, limit, grants, holds, rules and history. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { commandOf } from "./actions.tsx";
import { Alike } from "./alike.tsx";
import { balanceOf, type CounterAmounts, isQuota as countsUp } from "./books.ts";
import type { BoundChoice } from "./bound-change.ts";
import { ChangeBounds } from "./bounds-dialog.tsx";
import { Chart } from "./chart.tsx";
import { readCustomer } from "./customer-view.tsx";
import { useCurve } from "./day-view.tsx";
import { clock, counterLink, integer, moment, ruleName, ruleValue } from "./format.ts";
import { Grants } from "./grants.tsx";
import { History } from "./history.tsx";
import { CounterHolds } from "./holds.tsx";
import { TaggedKeys } from "./keys-view.tsx";
import type { Overview, UserSection } from "./overview.ts";
import { Breadcrumbs, type CounterProps, Figure, Meter, Name, Section, Table } from "./parts.tsx";
import { readPlans } from "./plan-requests.ts";
import { ReadProblem, useRead } from "./reading.tsx";
import { maySetRule } from "./rights.tsx";
import { ask, isPassing, RequestFailed } from "./server.ts";
import { hashTagOf, usedShare } from "./summary.ts";

type OfCounter = "value" | "min" | "max" | "expiresAtMs";

/** The reply of `GET /v1/counters/{key}/available`. */
interface Amounts extends Omit<CounterAmounts, OfCounter> {
  readonly counter: Pick<CounterAmounts, OfCounter>;
  readonly rules: readonly { readonly property: string; readonly value: string; readonly prefix: string | null }[];
}

function readAmounts({ database, name }: CounterProps): Promise<Amounts> {
  if (name !== "." && name !== "..")
    return ask("GET", `/v1/counters/${encodeURIComponent(name)}/available?database=${database}`);
  // Browsers treat these names as directories in a URL.
  const line = `redis-cli${database === 0 ? "" : ` -n ${database}`} Q.INFO ${name}`;
  const detail = `browsers cannot request a key named "${name}". In a terminal, run: ${line}`;
  return Promise.reject(new RequestFailed({ code: "INVALID_ARGUMENT", detail }));
}

/** Resolves to the customer that a searched name may mean, if it has keys or a plan that the user may read. */
async function findCustomer({ database, name }: CounterProps): Promise<string | null> {
  if (!/^(?:[^{}]*\{[^{}]+\}|[^{}]+)$/.test(name)) return null;
  const customer = name.endsWith("}") ? name : `{${name}}`;
  try {
    // A name with a prefix means a counter, unless that is the prefix of plans.
    if (!customer.startsWith("{")) {
      const prefix = name.slice(0, name.indexOf("{"));
      return (await readPlans(database)).some((file) => file.prefix === prefix) ? name : null;
    }
    const { keys, memberships } = await readCustomer({ database, name: customer });
    return keys.length + memberships.length > 0 ? customer : null;
  } catch (error) {
    if (isPassing(error)) throw error;
    return null;
  }
}

interface CounterInOverview extends CounterProps {
  readonly overview: Partial<Overview>;
}

interface CounterViewProps extends CounterInOverview {
  readonly user: UserSection;
  /** Changes whenever the counter changes. */
  readonly news: unknown;
}

export function CounterView(props: CounterViewProps): JSX.Element {
  const { database, name, user, news } = props;
  const { found: amounts, problem, again } = useRead(name, () => readAmounts(props), news);
  const { found: namesake } = useRead(name, () => findCustomer(props));
  const isAbsent = problem !== undefined && !isPassing(problem);
  useEffect(() => {
    if (isAbsent && namesake) location.replace(counterLink(database, namesake, "customer"));
  }, [isAbsent, namesake]);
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
  return (
    <>
      {title}
      {tag === undefined && namesake && (
        <p>
          There is also a customer with this name:{" "}
          <a href={counterLink(database, namesake, "customer")}>
            Customer <Name text={name} />
          </a>
        </p>
      )}
      {isAbsent && namesake !== null ? <p class="note">Searching …</p> : <ReadProblem problem={problem} />}
      {namesake === null && problem instanceof RequestFailed && problem.code === "NOT_FOUND" && (
        <Alike database={database} text={name} user={user} />
      )}
      {amounts !== undefined && <Counter {...props} amounts={amounts} onChanged={again} />}
    </>
  );
}

function Counter(props: CounterViewProps & { readonly amounts: Amounts; readonly onChanged: () => void }): JSX.Element {
  const { database, name, overview, user, amounts, onChanged } = props;
  const [changes, setChanges] = useState(0);
  const changed = (): void => {
    onChanged();
    setChanges((count) => count + 1);
  };
  const tag = hashTagOf(name);
  const own = balanceOf(name, { ...amounts, ...amounts.counter }, hasWindows(amounts) || hasRate(amounts));
  return (
    <>
      <Figures amounts={amounts} />
      <div class="grid">
        <CounterCurve database={database} name={name} overview={overview} />
        <Section title="Bounds and rules">
          <Rules amounts={amounts} />
          {maySetRule(user, name) && (
            <ChangeBounds
              {...{ database, name }}
              bounds={{ min: presentBound(amounts, "min"), max: presentBound(amounts, "max") }}
              commandOf={commandOf(overview, database)}
              onDone={changed}
            />
          )}
        </Section>
        {amounts.grants.length > 0 && (
          <Grants {...{ database, overview, user }} counters={[{ ...own, grants: amounts.grants }]} onDone={changed} />
        )}
        {amounts.holds > 0 && <CounterHolds {...{ database, name, overview }} news={amounts} onReleased={changed} />}
        {tag !== undefined && <TaggedKeys {...{ database, tag, own }} news={changes} />}
        <History database={database} name={name} />
      </div>
    </>
  );
}

const has =
  (name: string) =>
  ({ rules }: Amounts): boolean =>
    rules.some(({ property, value }) => property === name && value !== "NONE");
const hasWindows = has("EVERY");
const hasRate = has("RATE");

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
  const { counter, available, held, adding, room } = amounts;
  const { value, min, max, expiresAtMs } = counter;
  const isQuota = countsUp({ ...amounts, ...counter }, hasWindows(amounts) || hasRate(amounts));
  const [reserved, returning] = isQuota ? [adding, held] : [held, adding];
  return (
    <>
      {expiresAtMs !== null && (
        <p class="note">
          {hasWindows(amounts) ? "Window ends" : hasRate(amounts) ? "Empty" : "Expires"} {moment(Number(expiresAtMs))}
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
            <td class="note">
              <Name text={sourceOf(property, prefix)} />
            </td>
          </tr>
        ))}
    </Table>
  );
}
