/** The first view, which fits on one screen: health, the main figures, busy and scarce counters, load and latency. */
import type { JSX } from "preact";
import { Day } from "./day-view.tsx";
import { duration, integer, quipuCommand } from "./format.ts";
import { Health } from "./health.tsx";
import type { BackupSection, CountersSection, Overview, ScarceCounter, StuckTransaction } from "./overview.ts";
import { Command, CounterHeading, MissingShards, Section, Table } from "./parts.tsx";

const rowsShown = 6;

export function OverviewView({ overview }: { readonly overview: Partial<Overview> }): JSX.Element {
  const { health, counters, transactions, cluster, day } = overview;
  if (health === undefined) return <p class="note">Connecting …</p>;
  return (
    <>
      <Health health={health} />
      <Tiles overview={overview} />
      <div class="grid overview">
        {transactions !== undefined && transactions.length > 0 && <Stuck transactions={transactions} />}
        {cluster !== undefined && <MissingShards cluster={cluster} />}
        {counters !== undefined && <Scarce counters={counters} />}
        {counters !== undefined && <Busiest counters={counters} />}
        {day !== undefined && <Day day={day} isBrief />}
      </div>
    </>
  );
}

/** The main figure of each other view, as a link to it. */
function Tiles({ overview: { cluster, holds, backup } }: { readonly overview: Partial<Overview> }): JSX.Element {
  const { nodes = [], capacity = [], keys = 0 } = cluster ?? {};
  const ready = nodes.filter(({ isReachable, isReady }) => isReachable && isReady).length;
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
      {nodes.length > 0 && tile("#/nodes", "Nodes ready", `${ready} of ${nodes.length}`, ready < nodes.length)}
      {cluster && tile("#/keys/", "Stored keys", integer(String(keys)))}
      {holds && tile("#/holds", "Open holds", integer(String(holds.open)))}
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

function Scarce({ counters: { scarce, empty, emptyCount } }: { readonly counters: CountersSection }): JSX.Element {
  const rows = [...empty.slice(0, Math.max(2, rowsShown - (scarce?.length ?? 0))), ...(scarce ?? [])].slice(
    0,
    rowsShown,
  );
  const note = <a href="#/limits/">{emptyCount === 0 ? "All limits" : `${integer(String(emptyCount))} exhausted`}</a>;
  return (
    <Section title="Running low" note={note}>
      {rows.length === 0 ? (
        <p class="note">{scarce === null ? "Scanning counters …" : "No counter has a minimum or maximum."}</p>
      ) : (
        <Table columns={["Counter", { number: "Value" }, { number: "Available" }]}>{rows.map(scarceRow)}</Table>
      )}
    </Section>
  );
}

function scarceRow({ database, key, value, left }: ScarceCounter): JSX.Element {
  const isEmpty = left === "0" || left.startsWith("-");
  return (
    <tr key={`${database}:${key}`}>
      <CounterHeading database={database} name={key} />
      <td class="number">{integer(value)}</td>
      <td class={isEmpty ? "number empty" : "number"}>{isEmpty ? "none" : integer(left)}</td>
    </tr>
  );
}

function Busiest({ counters: { busiest } }: { readonly counters: CountersSection }): JSX.Element {
  const [most] = busiest;
  return (
    <Section title="Busiest" note="share of all changes">
      {most === undefined ? (
        <p class="note">No counters have changed recently.</p>
      ) : (
        <Table columns={["Counter", { number: "Value" }, { number: "Changes" }]}>
          {busiest.slice(0, rowsShown).map(({ database, key, value, share }) => (
            <tr key={`${database}:${key}`}>
              <CounterHeading database={database} name={key} />
              <td class="number">{value === null ? "–" : integer(value)}</td>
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
