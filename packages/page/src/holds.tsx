/** The open holds of the node and of some counters, with a button to release each one that the user may release. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { commandOf, mayChange, ReleaseHold } from "./actions.tsx";
import { duration, integer } from "./format.ts";
import type { HoldsSection, OpenHold, Overview, UserSection } from "./overview.ts";
import { type ChosenOwner, ownerChoices } from "./owners.ts";
import { CounterName, MissingShards, Name, ownShards, Refresh, Section, Table } from "./parts.tsx";
import { ask } from "./server.ts";

export function HoldsView({ overview }: { readonly overview: Partial<Overview> }): JSX.Element {
  const { cluster, holds } = overview;
  return (
    <>
      <header class="title">
        <h1>Holds</h1>
      </header>
      <div class="grid">
        {cluster !== undefined && <MissingShards cluster={cluster} />}
        {holds !== undefined && <OpenHolds overview={overview} holds={holds} />}
      </div>
    </>
  );
}

const holdsShown = 50;

function OpenHolds({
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
    <Section
      title="Open holds"
      isWide
      note={
        open === 0
          ? undefined
          : `${integer(String(open))} open${chosen.length > holdsShown ? `, showing the oldest ${holdsShown}` : ", oldest first"}`
      }
    >
      {oldest.length === 0 && (
        <p class="note">
          {open === 0 ? "No open holds." : isWhole ? "None that you have permission to see." : "Scanning holds …"}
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
        <p class="note">{owner === null ? "All holds have an owner." : `${owner} has no open holds.`}</p>
      )}
      {chosen.length > 0 && <HoldTable holds={chosen.slice(0, holdsShown)} overview={overview} />}
    </Section>
  );
}

interface CounterHoldsProps {
  readonly database: number;
  /** Counters that have open holds. */
  readonly names: readonly string[];
  readonly overview: Partial<Overview>;
  readonly onReleased: () => void;
}

/** The node looks at every hold for each counter. */
const countersMax = 10;

/**
 * The open holds of some counters. They update live if the overview has all holds. Otherwise the node has to scan every
 * hold, so they are reloaded only on request.
 */
export function CounterHolds({ database, names, overview, onReleased }: CounterHoldsProps): JSX.Element {
  const { oldest = [] } = overview.holds ?? {};
  const isWhole =
    overview.holds?.isWhole === true &&
    oldest.every(({ omitted }) => omitted === undefined) &&
    overview.cluster !== undefined &&
    ownShards(overview.cluster) === overview.cluster.shards.length;
  const [found, setFound] = useState<readonly OpenHold[]>();
  const [attempt, setAttempt] = useState(0);
  const again = (): void => setAttempt((times) => times + 1);
  useEffect(() => {
    if (!isWhole) void listHolds(database, names.slice(0, countersMax)).then(setFound);
  }, [database, names.join(), isWhole, attempt]);
  const its = isWhole
    ? oldest.filter((hold) => hold.database === database && hold.amounts.some(({ key }) => names.includes(key)))
    : found;
  const note = (
    <>
      oldest first{!isWhole && names.length > countersMax && `, for the first ${countersMax} counters`}{" "}
      {!isWhole && <Refresh what="the holds" isReading={found === undefined} onClick={again} />}
    </>
  );
  const released = (): void => {
    again();
    onReleased();
  };
  return (
    <Section title="Holds" isWide note={note}>
      {its !== undefined && its.length === 0 && <p class="note">None that you have permission to see.</p>}
      {its !== undefined && its.length > 0 && <HoldTable holds={its} overview={overview} onReleased={released} />}
    </Section>
  );
}

interface ListedHold extends Omit<OpenHold, "database" | "openedAtMs" | "expiresAtMs"> {
  readonly openedAtMs: string;
  readonly expiresAtMs: string;
}

async function listHolds(database: number, names: readonly string[]): Promise<readonly OpenHold[]> {
  const found = new Map<string, OpenHold>();
  for (const name of names) {
    const path = `/v1/holds?database=${database}&key=${encodeURIComponent(name)}`;
    // If the list fails, the view still shows the amounts.
    const { holds } = await ask<{ readonly holds: readonly ListedHold[] }>("GET", path).catch(() => ({ holds: [] }));
    for (const hold of holds) {
      // Each list has only the amounts of its counter.
      const amounts = [...(found.get(hold.id)?.amounts ?? []), ...hold.amounts];
      const times = { openedAtMs: Number(hold.openedAtMs), expiresAtMs: Number(hold.expiresAtMs) };
      found.set(hold.id, { ...hold, ...times, database, amounts });
    }
  }
  return [...found.values()].sort((one, other) => one.openedAtMs - other.openedAtMs);
}

/** Returns the current time, updated every `everyMs`, so that ages keep growing. */
function useNow(everyMs: number): number {
  const [nowMs, setNow] = useState(Date.now());
  useEffect(() => {
    const timer = window.setInterval(() => setNow(Date.now()), everyMs);
    return () => window.clearInterval(timer);
  }, [everyMs]);
  return nowMs;
}

const mayRelease = (user: UserSection, { id, amounts }: OpenHold): boolean =>
  [id, ...amounts.map(({ key }) => key)].every((key) => mayChange(user, key));

function HoldTable({
  holds,
  overview,
  onReleased,
}: {
  readonly holds: readonly OpenHold[];
  readonly overview: Partial<Overview>;
  /** Called after a release, so that a list that does not update live can reload. */
  readonly onReleased?: () => void;
}): JSX.Element {
  const { user, cluster } = overview;
  const nowMs = useNow(1_000);
  return (
    <Table class="holds stacked" columns={["Hold", "Owner", "Held", { number: "Age" }, { number: "Expires in" }, null]}>
      {holds.map((hold) => (
        <tr key={`${hold.database}:${hold.id}`}>
          <th scope="row" class="key">
            <Name text={hold.id} />
          </th>
          <td data-name="owner">{hold.owner === null ? <span class="note">none</span> : <Name text={hold.owner} />}</td>
          <td class="whole">
            {hold.amounts.map(({ key, delta }) => (
              <span key={key} class="amount">
                {integer(delta.replace(/^-/, ""))} <span class="note">{delta.startsWith("-") ? "of" : "to"}</span>{" "}
                <CounterName database={hold.database} name={key} />
              </span>
            ))}
            {hold.omitted !== undefined && <span class="amount note">{hold.omitted} not shown</span>}
          </td>
          <td class="number" data-name="age">
            {duration(nowMs - hold.openedAtMs)}
          </td>
          <td class="number" data-name="expires in">
            {duration(hold.expiresAtMs - nowMs)}
          </td>
          <td class="number">
            {user !== undefined && cluster !== undefined && mayRelease(user, hold) && (
              <ReleaseHold hold={hold} commandOf={commandOf(overview, hold.database)} onDone={onReleased} />
            )}
          </td>
        </tr>
      ))}
    </Table>
  );
}
