/** The part of a customer's view that shows its plan: the limits, this period's usage, and recent refusals. */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { commandOf } from "./actions.tsx";
import type { CustomerKey } from "./books.ts";
import { counterLink, duration, knownZone, moment, nodeLink, plansLink } from "./format.ts";
import type { Overview, UserSection } from "./overview.ts";
import { Amount, Meter, Name, Section, ShowMore, Table } from "./parts.tsx";
import { ChangePlan } from "./plan-dialog.tsx";
import { type Membership, readLimits } from "./plan-requests.ts";
import { countedValues, limitKey, type LimitState, limitText, named, type PlanDefinition } from "./plans.ts";
import { ReadProblem, useRead } from "./reading.tsx";
import { maySetRule } from "./rights.tsx";
import { usedShare } from "./summary.ts";

interface CustomerPlanProps {
  readonly membership: Membership;
  readonly keys: readonly CustomerKey[];
  readonly overview: Partial<Overview>;
  readonly user: UserSection;
  /** The time at which the customer was read. */
  readonly atMs: number;
  readonly refresh: () => void;
}

const planOf = ({ file, state }: Membership): PlanDefinition => named(file.plans, state?.plan ?? "") ?? {};

/** True if {@link PlanSections} has the figures of this key. */
export function isShownInPlan(membership: Membership, key: string): boolean {
  const { file, customer } = membership;
  const names = Object.keys(planOf(membership)).flatMap((name) =>
    ["", ".paid", ".debt", ".unconfirmed", ".refused"].map((part) => name + part),
  );
  return names.some((name) => key.startsWith(limitKey(file.prefix, name, customer)));
}

/** The keys on which every open pass of the customer takes a slot. They have holds, but no counter. */
export function slotKeys(membership: Membership): readonly string[] {
  return Object.entries(planOf(membership))
    .filter(([, { concurrent, per }]) => concurrent !== undefined && per === undefined)
    .map(([name]) => limitKey(membership.file.prefix, name, membership.customer));
}

export interface LimitRow extends LimitState {
  /** The value of its attribute. */
  readonly value?: string;
}

/** Each value takes a request. */
const valuesAtOnce = 10;

export function PlanSections(props: CustomerPlanProps): JSX.Element {
  const { membership, keys, overview, user, atMs, refresh } = props;
  const { database, file, customer, state } = membership;
  const plan = planOf(membership);
  const [count, setCount] = useState(valuesAtOnce);
  const values = countedValues(file.prefix, plan, customer, keys);
  const { found, problem, isReading } = useRead(`${atMs} ${count}`, async () => {
    const lists = values.slice(0, count).map(async (per): Promise<readonly LimitRow[]> => {
      const [attribute, value = ""] = per.split(":");
      const { limits } = await readLimits(membership, per);
      return limits.filter(({ name }) => named(plan, name)?.per === attribute).map((limit) => ({ ...limit, value }));
    });
    return (await Promise.all(lists)).flat();
  });
  const rows = [...(state?.limits ?? []), ...(found ?? [])];
  const note = (
    <>
      {state?.isOwnPlan === false && "the default "}
      of{" "}
      <a class="prefix" href={plansLink(database)}>
        <Name text={file.prefix} />
      </a>{" "}
      {maySetRule(user, file.prefix) && (
        <ChangePlan membership={membership} commandOf={commandOf(overview, database)} onDone={refresh} />
      )}
    </>
  );
  return (
    <>
      <Section title={state === null ? "No plan" : `Plan ${state.plan}`} isWide note={note}>
        {state === null && <p class="note">There is no default plan, so this customer's requests fail.</p>}
        {state !== null && <LimitTable {...membership} {...{ plan, rows, keys, atMs }} />}
        <ReadProblem problem={problem} />
        {values.length > count && <ShowMore isReading={isReading} onClick={() => setCount(count + valuesAtOnce)} />}
      </Section>
      <PeriodUsage {...{ membership, keys, rows }} />
      <WouldHaveRefused {...{ membership, keys }} />
      <Refusals {...{ membership, overview }} />
    </>
  );
}

interface LimitTableProps extends Pick<Membership, "database" | "file" | "customer"> {
  readonly plan: PlanDefinition;
  readonly rows: readonly LimitRow[];
  readonly keys: readonly CustomerKey[];
  readonly atMs: number;
}

export function LimitTable({ database, file, customer, plan, rows, keys, atMs }: LimitTableProps): JSX.Element {
  const numbers = ["Left", "Size", "Used", "Resets"].map((number) => ({ number }));
  const rowsOf = (name: string): readonly (LimitRow | undefined)[] => {
    const own = rows.filter((row) => row.name === name);
    return own.length === 0 ? [undefined] : own;
  };
  return (
    <Table class="stacked" columns={["Limit", "Terms", ...numbers]}>
      {Object.entries(plan).flatMap(([name, limit]) =>
        rowsOf(name).map((row, index) => {
          const key = limitKey(file.prefix, name, customer, row?.value);
          const { counter, resets } = keys.find((each) => each.key === key) ?? {};
          const { size = null, left = null, resetAfterMs = null } = row ?? {};
          return (
            <tr key={key}>
              <th scope="row">
                {counter ? (
                  <a class="prefix" href={counterLink(database, key)}>
                    {name}
                  </a>
                ) : (
                  name
                )}
                {row?.value !== undefined && (
                  <span class="key">
                    {" "}
                    <Name text={row.value} />
                  </span>
                )}
              </th>
              <td class="note whole">{index === 0 && limitText(limit)}</td>
              <Amount name="left" text={left}>
                {row !== undefined && left === null && "unlimited"}
              </Amount>
              <Amount name="of" text={size} />
              <td class="number whole">
                {size !== null && left !== null && <Meter share={usedShare({ left, limit: size })} />}
              </td>
              <td class="number time" data-name="resets">
                {resetAfterMs !== null && resetAfterMs !== "0" && (
                  <span
                    title={moment(
                      endOf(atMs, resetAfterMs, resets && counter?.expiresAtMs),
                      resets ? knownZone(resets.zone) : undefined,
                    )}
                  >
                    in {duration(Number(resetAfterMs))}
                  </span>
                )}
              </td>
            </tr>
          );
        }),
      )}
    </Table>
  );
}

/** The end of a window is exact. Any other time depends on the browser's clock. */
const endOf = (atMs: number, afterMs: string, windowEndMs: string | null | undefined): number =>
  windowEndMs ? Number(windowEndMs) : atMs + Number(afterMs);

type KeysProps = Pick<CustomerPlanProps, "membership" | "keys">;

const valueOf = (keys: readonly CustomerKey[], key: string): string =>
  keys.find((each) => each.key === key)?.counter?.value ?? "0";

function PeriodUsage({
  membership,
  keys,
  rows,
}: KeysProps & { readonly rows: readonly LimitRow[] }): JSX.Element | null {
  const { file, customer } = membership;
  const allowances = rows.filter(({ name }) => named(planOf(membership), name)?.included !== undefined);
  if (allowances.length === 0) return null;
  const numbers = ["Included", "Paid", "Debt", "Unconfirmed", "Credit to spend"].map((number) => ({ number }));
  return (
    <Section title="This period" isWide note="without the estimates of open passes">
      <Table class="stacked" columns={["Allowance", ...numbers]}>
        {allowances.map(({ name, value, credit }) => {
          const part = (suffix: string): string => valueOf(keys, limitKey(file.prefix, name + suffix, customer, value));
          return (
            <tr key={`${name} ${value}`}>
              <th scope="row">
                {name}
                {value !== undefined && (
                  <span class="key">
                    {" "}
                    <Name text={value} />
                  </span>
                )}
              </th>
              <Amount name="included" text={part("")} />
              <Amount name="paid" text={part(".paid")} />
              <Amount name="debt" text={part(".debt")} />
              <Amount name="unconfirmed" text={part(".unconfirmed")} />
              <Amount name="credit to spend" text={credit} />
            </tr>
          );
        })}
      </Table>
    </Section>
  );
}

function WouldHaveRefused({ membership, keys }: KeysProps): JSX.Element | null {
  const { file, customer } = membership;
  const limits = [...Object.entries(planOf(membership)), ...Object.entries(file.shared ?? {})];
  const names = limits.filter(([, { enforce }]) => enforce === false).map(([name]) => name);
  if (names.length === 0) return null;
  return (
    <Section title="Limits that are not enforced" isWide note="counted for 30 days from the first request">
      <Table class="stacked" columns={["Limit", { number: "Would have refused" }]}>
        {names.map((name) => (
          <tr key={name}>
            <th scope="row">{name}</th>
            <Amount
              name="would have refused"
              text={valueOf(keys, limitKey(file.prefix, `${name}.refused`, customer))}
            />
          </tr>
        ))}
      </Table>
    </Section>
  );
}

const verdictTexts: Readonly<Record<string, string>> = {
  WAIT: "Must wait",
  PAY: "Must pay",
  NEVER: "Request too large",
};

function Refusals({
  membership: { refusals },
  overview: { cluster },
}: Pick<CustomerPlanProps, "membership" | "overview">): JSX.Element {
  const others = (cluster?.nodes ?? []).filter(
    ({ name, http, isReachable }) => name !== cluster?.name && isReachable && http,
  );
  const note =
    (cluster?.nodes.length ?? 1) === 1 ? "since the server started" : `only those that node ${cluster?.name} answered`;
  return (
    <Section title="Recent refusals" isWide note={note}>
      {refusals.length === 0 && <p class="note">None.</p>}
      {refusals.length > 0 && (
        <Table class="stacked" columns={["Latest", "Answer", "Limits", "Plan", { number: "Times" }]}>
          {refusals.map(({ firstAtMs, lastAtMs, count, command, verdict, limits, per, plan }, index) => (
            <tr key={index}>
              <th scope="row" class="time" title={`first at ${moment(Number(firstAtMs))}`}>
                {moment(Number(lastAtMs))}
              </th>
              <td>
                {verdictTexts[verdict] ?? verdict}
                {command === "report" && <span class="note"> to grow a pass</span>}
              </td>
              <td data-name="limits">
                {limits.join(", ")}
                {Object.entries(per).map(([name, value]) => (
                  <span key={name} class="key">
                    {" "}
                    <span class="note">{name}</span> <Name text={value} />
                  </span>
                ))}
              </td>
              <td data-name="plan">{plan}</td>
              <Amount name="times" text={count} />
            </tr>
          ))}
        </Table>
      )}
      {others.length > 0 && (
        <p class="note">
          See those of{" "}
          {others.map(({ name, http }) => (
            <a key={name} class="prefix amount" href={nodeLink(http) + location.hash}>
              {name}
            </a>
          ))}
        </p>
      )}
    </Section>
  );
}
