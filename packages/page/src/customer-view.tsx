/** The view of a customer: its period, limits, credit, past windows, grants and holds. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { type Customer, type CustomerKey, isQuota } from "./books.ts";
import { clock, duration, moment } from "./format.ts";
import { Grants } from "./grants.tsx";
import { CounterHolds } from "./holds.tsx";
import { Balances } from "./keys-view.tsx";
import { readablePrefixes } from "./listing.tsx";
import type { Overview, UserSection } from "./overview.ts";
import { type CounterProps, Name, Refresh, Section } from "./parts.tsx";
import { ask } from "./server.ts";
import { hashTagOf, type KeyBalance } from "./summary.ts";
import { Windows } from "./windows.tsx";

/** Reads the part of a customer that the user may read. A right to a prefix with a hash tag is not enough for that. */
export async function readCustomer({ database, name }: CounterProps, user: UserSection): Promise<Customer> {
  const at = Math.max(0, name.indexOf("{"));
  const prefixes = readablePrefixes(user, name.slice(0, at)).filter((prefix) => !prefix.includes("{"));
  // Without any, the server says which right is missing.
  const names = prefixes.length === 0 ? [name] : prefixes.map((prefix) => prefix + name.slice(at));
  const parts = await Promise.all(
    names.map((each) => ask<Customer>("GET", `/v1/customers/${encodeURIComponent(each)}?database=${database}`)),
  );
  return {
    period: parts.find(({ period }) => period !== null)?.period ?? null,
    keys: parts.flatMap(({ keys }) => keys),
  };
}

interface CustomerViewProps extends CounterProps {
  readonly overview: Partial<Overview>;
  readonly user: UserSection;
}

export function CustomerView({ database, name, overview, user }: CustomerViewProps): JSX.Element {
  const [read, setRead] = useState<{ readonly found: Customer | Error; readonly atMs: number }>();
  const [attempt, setAttempt] = useState(0);
  const refresh = (): void => setAttempt((count) => count + 1);
  useEffect(() => {
    let isLatest = true;
    const show = (found: Customer | Error): void => void (isLatest && setRead({ found, atMs: Date.now() }));
    readCustomer({ database, name }, user).then(show, show);
    return () => void (isLatest = false);
  }, [attempt]);
  const { found, atMs = 0 } = read ?? {};
  return (
    <>
      <header class="title">
        <h1 class="key">
          Customer <Name text={name.replace(/^\{([^}]+)\}$/, "$1")} />
          {database !== 0 && <span class="note"> database {database}</span>}
        </h1>
        <p class="note">
          {found !== undefined && `as of ${clock(atMs)} `}
          <Refresh what="the customer" isReading={found === undefined} onClick={refresh} />
        </p>
      </header>
      {found instanceof Error && <p role="alert">{found.message}</p>}
      {found !== undefined && !(found instanceof Error) && (
        <>
          <Period period={found.period} />
          <CustomerKeys {...{ database, name, overview, refresh }} customer={found} />
        </>
      )}
    </>
  );
}

function Period({ period }: Pick<Customer, "period">): JSX.Element {
  if (period === null)
    return <p class="period note">No custom billing period. Limits reset according to their rules.</p>;
  const { of, every, zone, startMs, endMs } = period;
  return (
    <p class="period">
      Billing period: {moment(Number(startMs), zone)} to {moment(Number(endMs), zone)}{" "}
      <span class="note">
        ends in {duration(Number(endMs) - Date.now())}; every {every} ({zone}) for <Name text={of} />
      </span>
    </p>
  );
}

function balanceOf({ key, sinceMs, counter }: CustomerKey): KeyBalance {
  const none = { key, value: null, left: null, held: "0", limit: null, isFull: false, isQuota: false };
  if (counter === null) return none;
  const { value, min, max, available, held, adding, expiresAtMs } = counter;
  if (isQuota(counter, (sinceMs ?? expiresAtMs) !== null))
    return { ...none, value, left: available, held: adding, limit: max, isQuota: true };
  return { ...none, value, left: (min ?? max) === null ? null : available, held };
}

const chartsAtFirst = 4;

interface CustomerKeysProps extends Omit<CustomerViewProps, "user"> {
  readonly customer: Customer;
  readonly refresh: () => void;
}

function CustomerKeys({ database, name, overview, customer, refresh }: CustomerKeysProps): JSX.Element {
  const [charts, setCharts] = useState(chartsAtFirst);
  const [{ period, keys }, tag] = [customer, `{${hashTagOf(name)}}`];
  const rows = keys.map((each) => ({ ...balanceOf(each), grants: each.counter?.grants ?? [], type: each.type }));
  const quotas = rows.filter((row) => row.isQuota);
  const others = rows.filter((row) => !row.isQuota && (row.value !== null || row.type !== "none"));
  // The dialog proposes the first. Credit that is used up may have neither grants nor a minimum.
  const rank = ({ grants, left }: (typeof rows)[number]): number => 2 * grants.length + Number(left !== null);
  const credit = others.filter(({ value }) => value !== null).toSorted((one, other) => rank(other) - rank(one));
  const kept = keys.filter(({ windows }) => windows.length > 0);
  const held = keys.filter(
    ({ counter, windows }) => (counter?.holds ?? 0) > 0 || windows.some(({ holds }) => holds > 0),
  );
  return (
    <div class="grid">
      {keys.length === 0 && <p class="note">There are no keys with the hash tag {tag}.</p>}
      {quotas.length > 0 && (
        <Section title="Limits" isWide note="in the current window">
          <Balances database={database} rows={quotas} />
        </Section>
      )}
      {kept.slice(0, charts).map((each) => (
        <Windows key={each.key} of={{ ...each, zone: period?.zone }} />
      ))}
      {kept.length > charts && (
        <p class="wide">
          <button type="button" class="action" onClick={() => setCharts(Infinity)}>
            Show usage for {kept.length - charts} more
          </button>
        </p>
      )}
      {others.length > 0 && (
        <Section title={others.every((row) => rank(row) > 0) ? "Credit" : "Credit and other keys"} isWide>
          <Balances database={database} rows={others} />
        </Section>
      )}
      <Grants {...{ database, overview, tag }} counters={credit} onDone={refresh} />
      {held.length > 0 && (
        <CounterHolds {...{ database, overview }} names={held.map(({ key }) => key)} onReleased={refresh} />
      )}
    </div>
  );
}
