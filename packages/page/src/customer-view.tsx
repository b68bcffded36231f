/** The view of a customer: its plan, periods, limits, credit, past windows, grants and holds. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { balanceOf, type Customer, type CustomerKey } from "./books.ts";
import { isShownInPlan, PlanSections, slotKeys } from "./customer-plan.tsx";
import { clock, duration, knownZone, moment } from "./format.ts";
import { Grants } from "./grants.tsx";
import { ListedHolds } from "./holds.tsx";
import { type BalanceRow, Balances } from "./keys-view.tsx";
import type { Overview, UserSection } from "./overview.ts";
import { type CounterProps, Name, Refresh, Section } from "./parts.tsx";
import { type Membership, readMemberships } from "./plan-requests.ts";
import { ReadProblem, useRead } from "./reading.tsx";
import { OwnPart, readablePrefixes, seesAll } from "./rights.tsx";
import { ask } from "./server.ts";
import { hashTagOf } from "./summary.ts";
import { Windows } from "./windows.tsx";

interface CustomerWithPlans extends Customer {
  readonly memberships: readonly Membership[];
}

/** Reads the keys and the plans of a customer that the user may read. */
export async function readCustomer({ database, name }: CounterProps): Promise<CustomerWithPlans> {
  const path = `/v1/customers/${encodeURIComponent(name)}?database=${database}&onlyReadable=true`;
  const customer = await ask<Customer>("GET", path);
  return { ...customer, memberships: await readMemberships(database, name, customer) };
}

const prefixOf = (customer: string): string => customer.slice(0, Math.max(0, customer.indexOf("{")));

/** Returns the prefixes whose rules make credit: a counter that must be filled before anything can be spent. */
async function readCreditPrefixes({ database, name }: CounterProps, user: UserSection): Promise<readonly string[]> {
  type Rules = { readonly rules: readonly Readonly<{ prefix: string; min?: string; max?: string; every?: string }>[] };
  const read = (prefix: string): Promise<Rules> =>
    ask("GET", `/v1/rules?database=${database}&prefix=${encodeURIComponent(prefix)}`);
  const lists = await Promise.all(readablePrefixes(user, prefixOf(name)).map(read));
  return lists
    .flatMap(({ rules }) => rules)
    .filter(({ prefix, min, max, every }) => min === "0" && !max && !every && /^[^{]+$/.test(prefix))
    .map(({ prefix }) => prefix);
}

interface CustomerViewProps extends CounterProps {
  readonly overview: Partial<Overview>;
  readonly user: UserSection;
}

export function CustomerView(props: CustomerViewProps): JSX.Element {
  const { database, name, user } = props;
  const load = () => Promise.all([readCustomer(props), readCreditPrefixes(props, user)]);
  const { found, atMs, problem, isReading, again } = useRead(name, load);
  return (
    <>
      <header class="title">
        <h1 class="key">
          Customer <Name text={name.replace(/^\{([^}]+)\}$/, "$1")} />
          {database !== 0 && <span class="note"> database {database}</span>}
        </h1>
        <p class="note">
          {found !== undefined && `as of ${clock(atMs)} `}
          <Refresh what="the customer" isReading={isReading} onClick={again} />
        </p>
      </header>
      <ReadProblem problem={problem} />
      {found !== undefined && (
        <>
          <Periods customer={found[0]} isWhole={seesAll(user, prefixOf(name))} />
          <CustomerKeys {...props} customer={found[0]} creditPrefixes={found[1]} atMs={atMs} refresh={again} />
        </>
      )}
    </>
  );
}

/** The reply describes one period in full. Other prefixes of the customer may have their own. */
function Periods({
  customer: { period, keys },
  isWhole,
}: {
  readonly customer: Customer;
  readonly isWhole: boolean;
}): JSX.Element {
  const others = new Map(keys.flatMap(({ resets }) => (resets?.periodOf ? [[resets.periodOf, resets] as const] : [])));
  if (period !== null) others.delete(period.of);
  const at = (ms: string): string => moment(Number(ms), knownZone(period?.zone ?? "UTC"));
  const none = isWhole
    ? "No custom billing period. Limits reset according to their rules."
    : "The keys below reset according to their rules. Billing periods of other keys are not visible to you.";
  return (
    <div class="period">
      {period === null && others.size === 0 && <p class="note">{none}</p>}
      {period !== null && (
        <p>
          Billing period: {at(period.startMs)} to {at(period.endMs)}{" "}
          <span class="note">
            ends in {duration(Number(period.endMs) - Date.now())}; every {period.every} ({period.zone}) for{" "}
            <Name text={period.of} />
          </span>
        </p>
      )}
      {[...others].map(([of, { every, zone }]) => (
        <p key={of}>
          Billing period of <Name text={of} />: every {every} ({zone})
        </p>
      ))}
    </div>
  );
}

const noFigures = { value: null, left: null, held: "0", limit: null, isFull: false, isQuota: false, windowEndMs: null };

function rowOf({ key, counter, resets, hasRate }: CustomerKey): BalanceRow {
  if (counter === null) return { key, ...noFigures };
  return {
    ...balanceOf(key, counter, resets !== null || hasRate),
    zone: resets === null ? undefined : knownZone(resets.zone),
  };
}

const chartsAtFirst = 4;

interface CustomerKeysProps extends CustomerViewProps {
  readonly customer: CustomerWithPlans;
  readonly creditPrefixes: readonly string[];
  /** The time at which the customer was read. */
  readonly atMs: number;
  readonly refresh: () => void;
}

function CustomerKeys(props: CustomerKeysProps): JSX.Element {
  const { database, name, overview, user, customer, creditPrefixes, atMs, refresh } = props;
  const [charts, setCharts] = useState(chartsAtFirst);
  const [{ keys, memberships }, tag] = [customer, `{${hashTagOf(name)}}`];
  const isInPlan = (key: string): boolean => memberships.some((each) => isShownInPlan(each, key));
  const rows = keys
    .filter(({ key }) => !isInPlan(key))
    .map((each) => ({ ...rowOf(each), grants: each.counter?.grants ?? [], type: each.type }));
  const quotas = rows.filter((row) => row.isQuota);
  const others = rows.filter((row) => !row.isQuota && (row.value !== null || row.type !== "none"));
  const missing = creditPrefixes
    .filter((prefix) => ![...quotas, ...others].some(({ key }) => key.startsWith(prefix)))
    .map((prefix) => ({ key: prefix + tag, ...noFigures, left: "0", isMissing: true, grants: [] }));
  // Beside credit that was granted, the other rules are for other things, such as stock.
  const balances = [...others, ...(others.some(({ grants }) => grants.length > 0) ? [] : missing)];
  const counters = [...others.filter(({ value }) => value !== null), ...missing];
  // The plan's section has the current period.
  const kept = keys.filter(({ key, windows }) => windows.some(({ state }) => state !== "open" || !isInPlan(key)));
  const withHolds = keys.filter(
    ({ counter, windows }) => (counter?.holds ?? 0) > 0 || windows.some(({ holds }) => holds > 0),
  );
  const held = [...new Set([...memberships.flatMap(slotKeys), ...withHolds.map(({ key }) => key)])];
  return (
    <div class="grid">
      <OwnPart user={user} prefix={prefixOf(name)} />
      {memberships.map((membership) => (
        <PlanSections key={membership.file.prefix} {...{ membership, keys, overview, user, atMs, refresh }} />
      ))}
      {keys.length + memberships.length === 0 && seesAll(user, prefixOf(name)) && (
        <p class="note">
          There are no keys of <Name text={name} />.
        </p>
      )}
      {quotas.length > 0 && (
        <Section title={memberships.length === 0 ? "Limits" : "Other limits"} isWide note="in the current window">
          <Balances database={database} rows={quotas} />
        </Section>
      )}
      {kept.slice(0, charts).map((each) => (
        <Windows key={each.key} of={each} />
      ))}
      {kept.length > charts && (
        <p class="wide">
          <button type="button" class="action" onClick={() => setCharts(Infinity)}>
            Show usage for {kept.length - charts} more
          </button>
        </p>
      )}
      {balances.length > 0 && (
        <Section
          title={
            balances.every(({ left, grants }) => left !== null || grants.length > 0)
              ? "Credit"
              : "Credit and other keys"
          }
          isWide
        >
          <Balances database={database} rows={balances} />
        </Section>
      )}
      <Grants {...{ database, overview, user, tag, counters }} onDone={refresh} />
      {held.length > 0 && (
        // With the key, the holds of an earlier reading are never beside the figures of this one.
        <ListedHolds
          key={atMs}
          overview={overview}
          title={memberships.length === 0 ? "Holds" : "Open passes and holds"}
          lists={held.map((key) => ({ database, key }))}
          onReleased={refresh}
        />
      )}
    </div>
  );
}
