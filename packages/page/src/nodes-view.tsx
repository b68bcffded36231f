/** The view for operators: nodes, memory and disk, backups, the charts of the last day, and shards. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { DrainNode, SwitchEngine } from "./actions.tsx";
import { Day } from "./day-view.tsx";
import { duration, integer, moment, size } from "./format.ts";
import type { BackupSection, ClusterSection, NodeRow, Overview } from "./overview.ts";
import { Meter, Section, ShowMore, Table } from "./parts.tsx";

export function NodesView({ overview }: { readonly overview: Partial<Overview> }): JSX.Element {
  const { cluster, backup, day, user } = overview;
  return (
    <>
      <header class="title">
        <h1>Nodes and shards</h1>
      </header>
      <div class="grid">
        {cluster !== undefined && cluster.nodes.length > 0 && (
          <Nodes cluster={cluster} isAdmin={user?.isAdmin === true} />
        )}
        {cluster !== undefined && cluster.capacity.length > 0 && <Capacity cluster={cluster} />}
        {backup !== undefined && <Backup backup={backup} />}
        {cluster !== undefined && cluster.shards.length > 0 && <Shards cluster={cluster} />}
        {day !== undefined && <Day day={day} />}
      </div>
    </>
  );
}

function Nodes({ cluster, isAdmin }: { readonly cluster: ClusterSection; readonly isAdmin: boolean }): JSX.Element {
  const { nodes, name: own, engine, datastore, version, keys } = cluster;
  const mayOperate = isAdmin && datastore === undefined;
  const mayDrain = mayOperate && nodes.length > 1;
  const where = datastore === undefined ? `engine ${engine}` : `in ${datastore}`;
  return (
    <Section title="Nodes" isWide note={`${integer(String(keys))} keys in all, ${where}, version ${version}`}>
      <Table
        class="stacked"
        columns={[
          "Node",
          "State",
          { number: "Commands/s" },
          { number: "Lag" },
          { number: "Process memory" },
          { number: "Disk free" },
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
        {isOwn && <span class="note"> this node</span>}
      </th>
      <td class={isReachable && isReady ? undefined : "empty"} title={problem ?? undefined}>
        {!isReachable ? "not reachable" : isReady ? role : "not ready"}
        {isDrained && ", drained"}
        {node.drainWaitsFor !== undefined && `, draining: ${node.drainWaitsFor}`}
        {node.isSuspected === true && ", suspected"}
      </td>
      <td class="number" data-name="commands/s">
        {integer(String(Math.round(commandsPerSecond)))}
      </td>
      <td class="number" data-name="lag">
        {lag === null ? "–" : integer(String(lag))}
      </td>
      <td class="number" data-name="process memory" title={usage && `of at most ${size(usage.memoryMebibytesMax)}`}>
        {usage && size(usage.memoryMebibytes)}
      </td>
      <td class="number" data-name="disk free">
        {usage?.diskRoomMebibytes !== undefined && size(usage.diskRoomMebibytes)}
      </td>
      {mayDrain && (
        <td class="number">
          <DrainNode node={node} />
        </td>
      )}
    </tr>
  );
}

function Capacity({ cluster: { capacity } }: { readonly cluster: ClusterSection }): JSX.Element {
  return (
    <Section title="Capacity" note="on this node, allowing for reserves; new keys are rejected at 100%">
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
        <p class="note">No archive is configured. If data is lost, you can restore only from your own backups.</p>
      )}
    </Section>
  );
}

const shardsAtFirst = 12;

function Shards({ cluster: { shards, datastore } }: { readonly cluster: ClusterSection }): JSX.Element {
  const busiestFirst = shards.toSorted((left, right) => right.commandsPerSecond - left.commandsPerSecond);
  const [shardsShown, setShown] = useState(shardsAtFirst);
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
                {move !== null && `moving to ${move.to.join(", ")}: ${move.state}`}
                {split !== null && ` splitting (${split.phase})`}
                {merge !== null && ` merging into shard ${merge.into} (${merge.phase})`}
                {disputed && <span class="empty"> replicas differ</span>}
              </td>
              <td class="number">{integer(String(Math.round(commandsPerSecond)))}</td>
            </tr>
          ))}
      </Table>
      {more > 0 && <ShowMore count={more} onClick={() => setShown(Infinity)} />}
    </Section>
  );
}
