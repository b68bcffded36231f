/** The open holds of the node and of some counters, with a button to release each one that the user may release. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { commandOf, ReleaseHold } from "./actions.tsx";
import { clock, duration, integer } from "./format.ts";
import type { ClusterSection, HoldsSection, OpenHold, Overview, UserSection } from "./overview.ts";
import { type ChosenOwner, ownerChoices } from "./owners.ts";
import { CounterName, hasAllShards, MissingShards, Name, Refresh, Section, ShowMore, Table } from "./parts.tsx";
import { readPlans } from "./plan-requests.ts";
import { planHoldOf } from "./plans.ts";
import { ReadProblem, useRead } from "./reading.tsx";
import { mayChange, OwnPart, seesAll } from "./rights.tsx";
import { ask } from "./server.ts";

interface HoldsViewProps {
  readonly overview: Partial<Overview>;
  readonly user: UserSection;
}

export function HoldsView({ overview, user }: HoldsViewProps): JSX.Element {
  const { cluster, holds } = overview;
  const [isListed, setListed] = useState(false);
  const databases = new Set([
    0,
    ...(cluster?.databases ?? []),
    ...(holds?.oldest ?? []).map(({ database }) => database),
  ]);
  const isCut = holds !== undefined && !holds.isWhole && !isScanning(holds, cluster);
  return (
    <>
      <header class="title">
        <h1>Holds</h1>
      </header>
      <div class="grid">
        {cluster !== undefined && !isListed && <MissingShards cluster={cluster} />}
        <OwnPart user={user} />
        {holds !== undefined && !isListed && <OpenHolds overview={overview} holds={holds} />}
        {isListed && (
          <ListedHolds overview={overview} lists={[...databases].map((database) => ({ database }))} limit={1_000} />
        )}
        {isCut && !isListed && seesAll(user) && (
          <p class="wide">
            <button type="button" class="action" onClick={() => setListed(true)}>
              List more holds, from all shards
            </button>
          </p>
        )}
        {isCut && !seesAll(user) && <p class="note wide">To see all holds of a counter, open the counter.</p>}
      </div>
    </>
  );
}

/** True until the node has counted its holds. */
export function isScanning({ open, isWhole }: HoldsSection, cluster: ClusterSection | undefined): boolean {
  return open === 0 && !isWhole && hasAllShards(cluster);
}

const holdsAtFirst = 50;

function OpenHolds({
  overview,
  holds,
}: {
  readonly overview: Partial<Overview>;
  readonly holds: HoldsSection;
}): JSX.Element {
  const { open, oldest } = holds;
  const [owner, setOwner] = useState<ChosenOwner>();
  const [shown, setShown] = useState(holdsAtFirst);
  const choices = ownerChoices(oldest, owner);
  const chosen = choices.find((choice) => choice.owner === owner)?.holds ?? oldest;
  const isCut = oldest.length < open;
  const note = `${integer(String(open))} open, ${isCut ? `listing the oldest ${oldest.length}` : "oldest first"}`;
  return (
    <Section title="Open holds" isWide note={open === 0 ? undefined : note}>
      {open === 0 && <p class="note">{isScanning(holds, overview.cluster) ? "Scanning holds …" : "No open holds."}</p>}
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
      {oldest.length > 0 && chosen.length === 0 && <p class="note">None of the listed holds has this owner.</p>}
      {chosen.length > 0 && <HoldTable holds={chosen.slice(0, shown)} overview={overview} />}
      {chosen.length > shown && <ShowMore count={chosen.length - shown} onClick={() => setShown(Infinity)} />}
    </Section>
  );
}

interface ListedHoldsProps {
  readonly overview: Partial<Overview>;
  /** The databases or counters whose holds are listed. */
  readonly lists: readonly { readonly database: number; readonly key?: string }[];
  readonly title?: string;
  /** The number of holds at first. */
  readonly limit?: number;
  /** Changes whenever the holds may have changed. */
  readonly news?: unknown;
  readonly onReleased?: () => void;
}

/** The open holds of one counter, whose changes are `news`. They come from the overview if that has all holds. */
export function CounterHolds(
  props: Omit<ListedHoldsProps, "lists"> & { readonly database: number; readonly name: string },
): JSX.Element {
  const { database, name, overview, onReleased } = props;
  const { oldest = [], isWhole = false } = overview.holds ?? {};
  if (!isWhole || oldest.some(({ omitted }) => omitted !== undefined))
    return <ListedHolds {...props} lists={[{ database, key: name }]} />;
  const its = oldest.filter((hold) => hold.database === database && hold.amounts.some(({ key }) => key === name));
  return (
    <Section title="Holds" isWide note="oldest first">
      <HoldTable holds={its} overview={overview} onReleased={onReleased} />
    </Section>
  );
}

/** The node looks at every hold for each list, so it is asked rarely, and at first for only a few lists. */
const listWaitMs = 2_000;
const listsAtFirst = 10;
/** The longest list that the node sends. */
const listedMax = 10_000;

export function ListedHolds({
  overview,
  lists,
  title = "Holds",
  limit: atFirst = 100,
  news,
  onReleased,
}: ListedHoldsProps): JSX.Element {
  const [factor, setFactor] = useState(1);
  const [asked, limit] = [lists.slice(0, listsAtFirst * factor), Math.min(atFirst * factor, listedMax - 1)];
  // One hold more than is shown tells whether there are more.
  const load = async () => ({ limit, all: await listHolds(asked, limit + 1) });
  const { found, atMs, problem, isReading, again } = useRead(JSON.stringify([asked, limit]), load, news, listWaitMs);
  const isCut = found !== undefined && found.all.length > found.limit;
  const note = (
    <>
      {isCut ? `the oldest ${integer(String(found.limit))}` : "oldest first"}
      {asked.length < lists.length && `, of the first ${asked.length} counters`}
      {found !== undefined && `, as of ${clock(atMs)}`}{" "}
      <Refresh what="the holds" isReading={isReading} onClick={again} />
    </>
  );
  const released = (): void => {
    again();
    onReleased?.();
  };
  return (
    <Section title={title} isWide note={note}>
      <ReadProblem problem={problem} />
      {found?.all.length === 0 && <p class="note">None.</p>}
      {found !== undefined && lists[0]?.key !== undefined && <OutOnLease holds={found.all} isCut={isCut} />}
      {found !== undefined && found.all.length > 0 && (
        <HoldTable holds={found.all.slice(0, found.limit)} overview={overview} onReleased={released} />
      )}
      {((isCut && limit < listedMax - 1) || asked.length < lists.length) && (
        <ShowMore isReading={isReading} onClick={() => setFactor(10 * factor)} />
      )}
    </Section>
  );
}

/** The sum of the leases on each counter. */
function OutOnLease({
  holds,
  isCut,
}: {
  readonly holds: readonly OpenHold[];
  readonly isCut: boolean;
}): JSX.Element | null {
  const leases = holds.filter(({ owner }) => owner === "lease");
  const sums = new Map<string, bigint>();
  for (const { key, delta } of leases.flatMap(({ amounts }) => amounts.filter(isHeld)))
    sums.set(key, (sums.get(key) ?? 0n) + BigInt(delta));
  if (sums.size === 0) return null;
  return (
    <p data-name="out on lease">
      Out on lease{isCut && ", at least"}:{" "}
      {[...sums].map(([key, sum]) => (
        <span key={key} class="amount">
          {integer(String(sum))} <span class="note">of</span>{" "}
          <CounterName database={leases[0]?.database ?? 0} name={key} />
        </span>
      ))}
    </p>
  );
}

interface ListedHold extends Omit<OpenHold, "database" | "openedAtMs" | "expiresAtMs"> {
  readonly openedAtMs: string;
  readonly expiresAtMs: string;
}

async function listHolds(lists: ListedHoldsProps["lists"], limit: number): Promise<readonly OpenHold[]> {
  const found = new Map<string, OpenHold>();
  for (const { database, key } of lists) {
    const path = `/v1/holds?database=${database}&limit=${limit}${key === undefined ? "" : `&key=${encodeURIComponent(key)}`}`;
    const { holds } = await ask<{ readonly holds: readonly ListedHold[] }>("GET", path);
    for (const hold of holds) {
      const name = `${database}:${hold.id}`;
      // The list of a counter has only its own amounts.
      const amounts = [...(found.get(name)?.amounts ?? []), ...hold.amounts];
      const times = { openedAtMs: Number(hold.openedAtMs), expiresAtMs: Number(hold.expiresAtMs) };
      found.set(name, { ...hold, ...times, database, amounts });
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

const isHeld = ({ delta }: OpenHold["amounts"][number]): boolean => delta !== "0";

/** The holds of plans end with the requests that they admitted, and cannot be released. */
const ownerTexts = { pass: "pass", reserve: "credit for open passes", other: "none" } as const;

function HoldTable({
  holds,
  overview,
  onReleased,
}: {
  readonly holds: readonly OpenHold[];
  readonly overview: Partial<Overview>;
  /** Called after a release, so that a list that does not update live can reload. */
  readonly onReleased?: (() => void) | undefined;
}): JSX.Element {
  const { user, cluster } = overview;
  const nowMs = useNow(1_000);
  // Only a hold with a hash tag can belong to plans.
  const databases = [...new Set(holds.flatMap(({ database, id }) => (id.includes("}:") ? database : [])))].sort(
    (a, b) => a - b,
  );
  const { found: plans } = useRead(
    databases.join(),
    async () => new Map(await Promise.all(databases.map(async (each) => [each, await readPlans(each)] as const))),
  );
  const kindOf = ({ database, id }: OpenHold) => planHoldOf(plans?.get(database) ?? [], id);
  return (
    <Table class="holds stacked" columns={["Hold", "Owner", "Held", { number: "Age" }, { number: "Expires in" }, null]}>
      {holds
        .filter((hold) => kindOf(hold) !== "reserve" || hold.amounts.some(isHeld))
        .map((hold) => (
          <tr key={`${hold.database}:${hold.id}`}>
            <th scope="row" class="key">
              <Name text={hold.id} />
            </th>
            <td data-name="owner">
              {hold.owner === null ? (
                <span class="note">{ownerTexts[kindOf(hold) ?? "other"]}</span>
              ) : (
                <Name text={hold.owner} />
              )}
            </td>
            <td class="whole">
              {hold.amounts
                .filter((amount) => kindOf(hold) === undefined || isHeld(amount))
                .map(({ key, delta }) => (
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
              {kindOf(hold) !== "reserve" && hold.owner !== "lapsed lease" && duration(hold.expiresAtMs - nowMs)}
            </td>
            <td class="number">
              {user !== undefined && cluster !== undefined && kindOf(hold) === undefined && mayRelease(user, hold) && (
                <ReleaseHold hold={hold} commandOf={commandOf(overview, hold.database)} onDone={onReleased} />
              )}
            </td>
          </tr>
        ))}
    </Table>
  );
}
