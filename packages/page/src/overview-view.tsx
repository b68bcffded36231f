/** The first view: health, busy and scarce counters, nodes, backups, charts, shards and open holds. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { DrainNode, SwitchEngine } from "./actions.tsx";
import { Day } from "./day-view.tsx";
import { duration, integer, moment, quipuCommand, size } from "./format.ts";
import { Health } from "./health.tsx";
import { HoldTable } from "./holds.tsx";
import type {
  BackupSection,
  ClusterSection,
  CountersSection,
  HoldsSection,
  NodeRow,
  Overview,
  ScarceCounter,
  StuckTransaction,
} from "./overview.ts";
import { type ChosenOwner, ownerChoices } from "./owners.ts";
import { Command, CounterHeading, Meter, Name, Section, Table } from "./parts.tsx";

export function OverviewView({ overview }: { readonly overview: Partial<Overview> }): JSX.Element {
  const { health, counters, holds, transactions, cluster, day, backup } = overview;
  if (health === undefined) return <p class="note">Connecting …</p>;
  return (
    <>
      <Health health={health} />
      <div class="grid">
        {transactions !== undefined && transactions.length > 0 && <Stuck transactions={transactions} />}
        {cluster !== undefined && <MissingShards cluster={cluster} />}
        {counters !== undefined && <Scarce counters={counters} />}
        {counters !== undefined && <Busiest counters={counters} />}
        {cluster !== undefined && cluster.nodes.length > 0 && (
          <Nodes cluster={cluster} isAdmin={overview.user?.isAdmin === true} />
        )}
        {cluster !== undefined && cluster.capacity.length > 0 && <Capacity cluster={cluster} />}
        {backup !== undefined && <Backup backup={backup} />}
        {day !== undefined && <Day day={day} />}
        {cluster !== undefined && cluster.shards.length > 0 && <Shards cluster={cluster} />}
        {holds !== undefined && <Holds overview={overview} holds={holds} />}
      </div>
    </>
  );
}

function MissingShards({ cluster: { name, shards } }: { readonly cluster: ClusterSection }): JSX.Element | null {
  const own = shards.filter(({ replicas }) => replicas.length === 0 || replicas.includes(name));
  if (own.length === shards.length) return null;
  return (
    <p class="note wide">
      This node has {own.length} of {shards.length} shards, and this view lists only their counters and holds.{" "}
      <a href="#/limits/">See the limits of the whole cluster</a>
    </p>
  );
}

function Stuck({ transactions }: { readonly transactions: readonly StuckTransaction[] }): JSX.Element {
  return (
    <Section title="Stuck transactions" isWide note="the oldest first">
      <p>
        They keep others from their counters. Mostly, one of their shards has no leader: then they end when it has one
        again.
      </p>
      <Table columns={["Transaction", "Shards", { number: "Age" }, "To end it now"]}>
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
  const rows = [...empty.slice(0, 4), ...(scarce ?? [])].slice(0, 10);
  const note = emptyCount === 0 ? undefined : `${integer(String(emptyCount))} with nothing left`;
  return (
    <Section title="Least left" note={note}>
      {rows.length === 0 ? (
        <p class="note">
          {scarce === null ? "The node is looking through its counters …" : "No counter has a minimum or maximum."}
        </p>
      ) : (
        <Table columns={["Counter", { number: "Value" }, { number: "Left" }]}>{rows.map(scarceRow)}</Table>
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
        <p class="note">No counter has changed lately.</p>
      ) : (
        <Table columns={["Counter", { number: "Value" }, { number: "Changes" }]}>
          {busiest.slice(0, 10).map(({ database, key, value, share }) => (
            <tr key={`${database}:${key}`}>
              <CounterHeading database={database} name={key} />
              <td class="number">{value === null ? "–" : integer(value)}</td>
              <td class="number share">
                <span class="bar" style={{ width: `${(share / most.share) * 4}rem` }} />
                {(share * 100).toFixed(share < 0.1 ? 1 : 0)} %
              </td>
            </tr>
          ))}
        </Table>
      )}
    </Section>
  );
}

const holdsShown = 15;

function Holds({
  overview,
  holds: { open, oldest, isWhole },
}: {
  readonly overview: Partial<Overview>;
  readonly holds: HoldsSection;
}): JSX.Element {
  const [owner, setOwner] = useState<ChosenOwner>();
  const choices = ownerChoices(oldest, owner);
  const chosen = choices.find((choice) => choice.owner === owner)?.holds ?? oldest;
  return (
    <Section title="Open holds" isWide note={open === 0 ? undefined : `${integer(String(open))}, the oldest first`}>
      {oldest.length === 0 && (
        <p class="note">
          {open === 0
            ? "Nothing is held."
            : isWhole
              ? "None that you may see."
              : "The node is looking through the holds …"}
        </p>
      )}
      {choices.length > 2 && (
        <div class="choices" role="group" aria-label="Owner">
          {choices.map((choice) => (
            <button
              key={JSON.stringify(choice.owner)}
              type="button"
              aria-pressed={owner === choice.owner}
              onClick={() => setOwner(choice.owner)}
            >
              {choice.owner ? <Name text={choice.owner} /> : choice.owner === undefined ? "All" : "No owner"}{" "}
              <span class="note">{choice.holds.length}</span>
            </button>
          ))}
        </div>
      )}
      {oldest.length > 0 && chosen.length === 0 && (
        <p class="note">{owner === null ? "All holds have an owner." : `${owner} holds nothing any more.`}</p>
      )}
      {chosen.length > 0 && <HoldTable holds={chosen.slice(0, holdsShown)} overview={overview} />}
    </Section>
  );
}

function Nodes({ cluster, isAdmin }: { readonly cluster: ClusterSection; readonly isAdmin: boolean }): JSX.Element {
  const { nodes, name: own, engine, datastore, version, keys } = cluster;
  const mayOperate = isAdmin && datastore === undefined;
  const mayDrain = mayOperate && nodes.length > 1;
  const where = datastore === undefined ? `engine ${engine}` : `in ${datastore}`;
  return (
    <Section title="Nodes" isWide note={`${integer(String(keys))} keys, ${where}, version ${version}`}>
      <Table
        class="stacked"
        columns={[
          "Node",
          "State",
          { number: "Commands/s" },
          { number: "Behind" },
          { number: "Resident memory" },
          { number: "Disk left" },
          ...(mayDrain ? [null] : []),
        ]}
      >
        {nodes.map((node) => nodeRow(node, node.name === own, mayDrain))}
      </Table>
      {mayOperate && nodes.length > 1 && <SwitchEngine present={engine} />}
    </Section>
  );
}

function nodeRow(node: NodeRow, isOwn: boolean, mayDrain: boolean): JSX.Element {
  const { name, isReachable, isReady, isLeader, membership, isDrained, commandsPerSecond, lag, problem, usage } = node;
  const role = isLeader ? "leader" : membership === "none" ? "joining" : membership;
  return (
    <tr key={name}>
      <th scope="row" class="key">
        {name}
        {isOwn && <span class="note"> this one</span>}
      </th>
      <td class={isReachable && isReady ? undefined : "empty"} title={problem ?? undefined}>
        {!isReachable ? "not reachable" : isReady ? role : "not ready"}
        {isDrained && ", drained"}
        {node.isSuspected === true && ", suspected"}
      </td>
      <td class="number" data-name="commands/s">
        {integer(String(Math.round(commandsPerSecond)))}
      </td>
      <td class="number" data-name="behind">
        {lag === null ? "–" : integer(String(lag))}
      </td>
      <td class="number" data-name="resident">
        {usage && `${size(usage.memoryMebibytes)} of ${size(usage.memoryMebibytesMax)}`}
      </td>
      <td class="number" data-name="disk left">
        {usage?.diskRoomMebibytes !== undefined && size(usage.diskRoomMebibytes)}
      </td>
      {mayDrain && (
        <td class="number">
          <DrainNode name={name} isDrained={isDrained} />
        </td>
      )}
    </tr>
  );
}

function Capacity({ cluster: { capacity } }: { readonly cluster: ClusterSection }): JSX.Element {
  return (
    <Section title="Memory and disk" note="of this node; at 100 % it refuses new keys">
      <Table class="stacked">
        {capacity.map(({ resource, usedBytes, limitBytes, fullInSeconds }) => (
          <tr key={resource}>
            <th scope="row">{{ memory: "Memory", disk: "Disk", datastore: "Datastore" }[resource]}</th>
            <td>
              {size(usedBytes / 1024 ** 2)} of {size(limitBytes / 1024 ** 2)}
              {fullInSeconds !== null && fullInSeconds > 0 && (
                <span class="note"> full in {duration(fullInSeconds * 1_000)}</span>
              )}
            </td>
            <td class="number whole">
              <Meter share={usedBytes / limitBytes} />
            </td>
          </tr>
        ))}
      </Table>
    </Section>
  );
}

function Backup({ backup }: { readonly backup: BackupSection }): JSX.Element {
  const time = (ms: number | null): string => (ms === null ? "none" : moment(ms));
  return (
    <Section title="Backup" note={backup.state === "read" ? "as read from the archive" : undefined}>
      {backup.state === "read" && (
        <Table class="stacked">
          <tr>
            <th scope="row">Restorable until</th>
            <td class={backup.isBehind ? "number empty" : "number"}>{time(backup.restorableUntilMs)}</td>
          </tr>
          <tr>
            <th scope="row">Last backup</th>
            <td class="number">{time(backup.lastBackupMs)}</td>
          </tr>
        </Table>
      )}
      {backup.state === "read" && backup.problem !== null && <p class="empty key">{backup.problem}</p>}
      {backup.state === "unknown" && <p class="note">This node has not read the archive.</p>}
      {backup.state === "off" && (
        <p class="note">There is no archive. If the data is lost, only backups that you have made can be restored.</p>
      )}
    </Section>
  );
}

const shardsShown = 12;

function Shards({ cluster: { shards, datastore } }: { readonly cluster: ClusterSection }): JSX.Element {
  const busiestFirst = shards.toSorted((left, right) => right.commandsPerSecond - left.commandsPerSecond);
  const more = shards.length - shardsShown;
  const leaderless = datastore === undefined ? "election" : "no node";
  return (
    <Section title="Shards" isWide note={more > 0 ? `the busiest ${shardsShown} of ${shards.length}` : undefined}>
      <Table columns={["Shard", "Leader", "In progress", { number: "Commands/s" }]}>
        {busiestFirst
          .slice(0, shardsShown)
          .map(({ shard, leader, move, split, merge, disputed, commandsPerSecond }) => (
            <tr key={shard}>
              <th scope="row">{shard}</th>
              <td class={leader === null ? "empty" : undefined}>{leader ?? leaderless}</td>
              <td>
                {move !== null && `moves to ${move.to.join(", ")} (${move.phase})`}
                {split !== null && ` splits (${split.phase})`}
                {merge !== null && ` merges into shard ${merge.into} (${merge.phase})`}
                {disputed && <span class="empty"> replicas differ</span>}
              </td>
              <td class="number">{integer(String(Math.round(commandsPerSecond)))}</td>
            </tr>
          ))}
      </Table>
    </Section>
  );
}
