/** The first view, which fits on one screen: health, the main figures, busy and scarce counters, load and latency. */
import type { JSX } from "preact";
import { Day } from "./day-view.tsx";
import { duration, integer, prefixLink, quipuCommand } from "./format.ts";
import { Health } from "./health.tsx";
import { isScanning } from "./holds.tsx";
import type {
  BackupSection,
  CountersSection,
  Overview,
  ScarceCounter,
  StuckTransaction,
  UserSection,
} from "./overview.ts";
import { Amount, Command, CounterHeading, hasAllShards, MissingShards, Section, Table } from "./parts.tsx";
import { OwnPart, seesAll } from "./rights.tsx";

const rowsShown = 6;

interface OverviewProps {
  readonly overview: Partial<Overview>;
  readonly user: UserSection;
  /** True if the node has stopped sending. */
  readonly isLost: boolean;
}

const unknownHealth = { level: "warning", sentence: "The cluster's health is unknown.", remedies: [] } as const;

export function OverviewView({ overview, user, isLost }: OverviewProps): JSX.Element {
  const { health, counters, transactions, cluster, day } = overview;
  if (health === undefined) return <p class="note">Connecting …</p>;
  return (
    <>
      <Health health={isLost ? unknownHealth : health} />
      <Tiles {...{ overview, user, isLost }} />
      <div class="grid overview">
        {transactions !== undefined && transactions.length > 0 && <Stuck transactions={transactions} />}
        {cluster !== undefined && <MissingShards cluster={cluster} />}
        <OwnPart user={user} />
        {counters !== undefined && <Scarce counters={counters} hasAllShards={hasAllShards(cluster)} />}
        {counters !== undefined && <Busiest counters={counters} />}
        {day !== undefined && <Day day={day} isBrief />}
      </div>
    </>
  );
}

/** The main figure of each other view, as a link to it. */
function Tiles({ overview: { cluster, holds, backup }, user, isLost }: OverviewProps): JSX.Element {
  const { nodes = [], capacity = [], keys = 0, databases = [] } = cluster ?? {};
  const ready = nodes.filter(({ isReachable, isReady }) => isReachable && isReady).length;
  const keysLink = prefixLink({ view: "keys", database: databases[0] ?? 0, prefix: "" });
  const keysName = databases.length > 1 ? `Stored keys, in ${databases.length} databases` : "Stored keys";
  const [fullest] = capacity
    .map(({ resource, usedBytes, limitBytes }) => ({ resource, share: usedBytes / limitBytes }))
    .sort((one, other) => other.share - one.share);
  const tile = (href: string, name: string, text: string, isBad = false): JSX.Element => (
    <a href={href}>
      <span class="note">{name}</span> <span class={isBad ? "empty" : undefined}>{text}</span>
    </a>
  );
  return (
    <nav class="tiles" aria-label="Key figures">
      {nodes.length > 0 &&
        tile("#/nodes", "Nodes ready", `${isLost ? "?" : ready} of ${nodes.length}`, ready < nodes.length)}
      {cluster && seesAll(user) && tile(keysLink, keysName, integer(String(keys)))}
      {holds &&
        tile(
          "#/holds",
          hasAllShards(cluster) ? "Open holds" : "Open holds on this node",
          isScanning(holds, cluster) ? "…" : integer(String(holds.open)),
        )}
      {fullest &&
        tile(
          "#/nodes",
          "This node",
          `${fullest.resource} ${Math.floor(fullest.share * 100)}% full`,
          fullest.share >= 0.9,
        )}
      {backup && tile("#/nodes", "Archive", ...archiveState(backup))}
    </nav>
  );
}

function archiveState(backup: BackupSection): readonly [text: string, isBad: boolean] {
  if (backup.state !== "read") return [backup.state === "off" ? "none" : "not read yet", false];
  if (backup.problem !== null) return ["has a problem", true];
  if (backup.restorableUntilMs === null) return ["empty", false];
  return backup.isBehind ? ["behind", true] : ["up to date", false];
}

function Stuck({ transactions }: { readonly transactions: readonly StuckTransaction[] }): JSX.Element {
  return (
    <Section title="Stuck transactions" isWide note="oldest first">
      <p>
        These transactions block access to their counters. Usually one of their shards has no leader, and they finish
        once it has one.
      </p>
      <Table columns={["Transaction", "Shards", { number: "Age" }, "Resolve now"]}>
        {transactions.map(({ id, shards, ageMs }) => (
          <tr key={id}>
            <th scope="row">{id}</th>
            <td>{shards.join(", ")}</td>
            <td class="number">{duration(ageMs)}</td>
            <td>
              <Command text={quipuCommand(["transactions", "resolve", id])} />
            </td>
          </tr>
        ))}
      </Table>
    </Section>
  );
}

interface ScarceProps {
  readonly counters: CountersSection;
  readonly hasAllShards: boolean;
}

function Scarce({ counters: { scarce, empty, emptyByDatabase }, hasAllShards: isWhole }: ScarceProps): JSX.Element {
  const low = (scarce ?? []).filter(({ leftShare = 0 }) => leftShare <= 0.5);
  const rows = [...empty.slice(0, Math.max(2, rowsShown - low.length)), ...low].slice(0, rowsShown);
  // Each link leads to a list of one database on all shards, so its number must be that of the list.
  const links = emptyByDatabase.map(([database, count]) => (
    <a key={database} href={prefixLink({ view: "limits", database, prefix: "" })}>
      {isWhole ? `${integer(String(count))} exhausted` : "All exhausted"}
      {database !== 0 && ` in database ${database}`}
    </a>
  ));
  return (
    <Section title="Running low" note={links.length > 0 ? links : <a href="#/limits/">All limits</a>}>
      {rows.length === 0 ? (
        <p class="note">{scarce === null ? "Scanning counters …" : "No counter with a limit has used half of it."}</p>
      ) : (
        <Table columns={["Counter", { number: "Value" }, { number: "Available" }]}>{rows.map(scarceRow)}</Table>
      )}
    </Section>
  );
}

function scarceRow({ database, key, value, left, leftShare }: ScarceCounter): JSX.Element {
  const isEmpty = left === "0" || left.startsWith("-");
  return (
    <tr key={`${database}:${key}`}>
      <CounterHeading database={database} name={key} />
      <Amount name="value" text={value} />
      {isEmpty ? (
        <td class="number empty">none</td>
      ) : (
        <Amount name="available" text={left}>
          {leftShare !== undefined && (
            <span class="note"> {leftShare < 0.01 ? "<1" : Math.round(leftShare * 100)}%</span>
          )}
        </Amount>
      )}
    </tr>
  );
}

function Busiest({ counters: { busiest } }: { readonly counters: CountersSection }): JSX.Element {
  const [most] = busiest;
  return (
    <Section title="Busiest" note="share of changes in the last minute">
      {most === undefined ? (
        <p class="note">No counters have changed in the last minute.</p>
      ) : (
        <Table columns={["Counter or customer", { number: "Value" }, { number: "Changes" }]}>
          {busiest.slice(0, rowsShown).map(({ database, key, value, share, isCustomer }) => (
            <tr key={`${database}:${isCustomer}:${key}`}>
              <CounterHeading database={database} name={key} kind={isCustomer ? "customer" : "counter"} />
              <Amount name="value" text={value} />
              <td class="number share">
                <span class="bar" style={{ width: `${(share / most.share) * 4}rem` }} />
                {(share * 100).toFixed(share < 0.1 ? 1 : 0)}%
              </td>
            </tr>
          ))}
        </Table>
      )}
    </Section>
  );
}
