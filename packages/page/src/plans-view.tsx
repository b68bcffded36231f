/** The view of the plans: their limits, the largest customers, and those whom unenforced limits would refuse. */
import type { JSX } from "preact";
import { LimitTable } from "./customer-plan.tsx";
import { clock, counterLink, quipuCommand } from "./format.ts";
import type { UserSection } from "./overview.ts";
import { Amount, Command, Name, Refresh, Section, Table } from "./parts.tsx";
import { plansPath, readLimits, readPlans } from "./plan-requests.ts";
import { limitText, type PlansFile, sharedCustomer, type UsageRow } from "./plans.ts";
import { type Reading, ReadProblem, useRead } from "./reading.tsx";
import { noneText, seesAll } from "./rights.tsx";
import { ask } from "./server.ts";

export function PlansView({ database, user }: { readonly database: number; readonly user: UserSection }): JSX.Element {
  const { found, problem } = useRead("", () => readPlans(database));
  return (
    <>
      <header class="title">
        <h1>Plans{database !== 0 && <span class="note"> database {database}</span>}</h1>
      </header>
      <ReadProblem problem={problem} />
      {found?.length === 0 && !seesAll(user) && <p class="note">{noneText(user)}</p>}
      {found?.length === 0 && seesAll(user) && (
        <p>
          There are no plans yet. Apply a plans file: <Command text={quipuCommand(["plans", "apply", "plans.yaml"])} />
        </p>
      )}
      <div class="grid">
        {found?.map((file) => (
          <PrefixPlans key={file.prefix} {...{ database, file }} />
        ))}
      </div>
    </>
  );
}

interface FileProps {
  readonly database: number;
  readonly file: PlansFile;
}

function PrefixPlans(props: FileProps): JSX.Element {
  const { file } = props;
  const limits = [...Object.values(file.plans), file.shared ?? {}].flatMap((plan) => Object.values(plan));
  return (
    <>
      <Section title={`Plans of ${file.prefix}`} isWide>
        <Table class="stacked" columns={["Plan", "Limits"]}>
          {Object.entries(file.plans).map(([name, plan]) => (
            <tr key={name}>
              <th scope="row">
                {name}
                {name === file.default && <span class="note"> default</span>}
              </th>
              <td class="whole">
                {Object.entries(plan).map(([limitName, limit]) => (
                  <div key={limitName}>
                    {limitName} <span class="note">{limitText(limit)}</span>
                  </div>
                ))}
              </td>
            </tr>
          ))}
        </Table>
      </Section>
      {Object.keys(file.shared ?? {}).length > 0 && <SharedLimits {...props} />}
      {limits.some(({ included }) => included !== undefined) && <TopCustomers {...props} />}
      {limits.some(({ enforce }) => enforce === false) && <WouldBeRefused {...props} />}
    </>
  );
}

function readingNote(what: string, { found, atMs, isReading, again }: Reading<unknown>): JSX.Element {
  return (
    <>
      {isReading ? "reading … " : found !== undefined && `as of ${clock(atMs)} `}
      <Refresh what={what} isReading={isReading} onClick={again} />
    </>
  );
}

function SharedLimits({ database, file }: FileProps): JSX.Element {
  const subject = { database, file, customer: sharedCustomer };
  const reading = useRead("", () => readLimits(subject));
  const { found, atMs, problem } = reading;
  return (
    <Section title={`Shared limits of ${file.prefix}`} isWide note={readingNote("the shared limits", reading)}>
      <ReadProblem problem={problem} />
      {found !== undefined && (
        <LimitTable {...subject} plan={file.shared ?? {}} rows={found.limits} keys={[]} atMs={atMs} />
      )}
    </Section>
  );
}

function CustomerHeading({ database, file, customer }: FileProps & { readonly customer: string }): JSX.Element {
  return (
    <th scope="row">
      <a class="key" href={counterLink(database, `${file.prefix}{${customer}}`, "customer")}>
        <Name text={customer} />
      </a>
    </th>
  );
}

function TopCustomers({ database, file }: FileProps): JSX.Element {
  const path = plansPath(database, file.prefix, "/usage", "&top=10");
  const reading = useRead("", () => ask<{ readonly rows: readonly UsageRow[] }>("GET", path));
  const rows = reading.found?.rows;
  const numbers = ["Included", "Paid", "Debt", "Unconfirmed"].map((number) => ({ number }));
  const note = <>in their current periods, {readingNote("the top customers", reading)}</>;
  return (
    <Section title={`Top customers of ${file.prefix}`} isWide note={note}>
      <ReadProblem problem={reading.problem} />
      {rows?.length === 0 && <p class="note">None.</p>}
      {rows !== undefined && rows.length > 0 && (
        <Table class="stacked" columns={["Customer", "Allowance", ...numbers]}>
          {rows.map(({ customer, limit, included, paid, debt, unconfirmed }) => (
            <tr key={`${limit} ${customer}`}>
              <CustomerHeading {...{ database, file, customer }} />
              <td>{limit}</td>
              <Amount name="included" text={included} />
              <Amount name="paid" text={paid} />
              <Amount name="debt" text={debt} />
              <Amount name="unconfirmed" text={unconfirmed} />
            </tr>
          ))}
        </Table>
      )}
    </Section>
  );
}

function WouldBeRefused({ database, file }: FileProps): JSX.Element {
  type Row = Readonly<Record<"customer" | "limit" | "count", string>>;
  const path = plansPath(database, file.prefix, "/would-refuse");
  const reading = useRead("", () => ask<{ readonly rows: readonly Row[] }>("GET", path));
  const rows = reading.found?.rows;
  const note = <>the top 10 of each, {readingNote("the customers that would be refused", reading)}</>;
  return (
    <Section title={`Unenforced limits of ${file.prefix}`} isWide note={note}>
      <ReadProblem problem={reading.problem} />
      {rows?.length === 0 && <p class="note">They would have refused nobody.</p>}
      {rows !== undefined && rows.length > 0 && (
        <Table class="stacked" columns={["Customer", "Limit", { number: "Would have refused" }]}>
          {rows.map(({ customer, limit, count }) => (
            <tr key={`${limit} ${customer}`}>
              <CustomerHeading {...{ database, file, customer }} />
              <td>{limit}</td>
              <Amount name="would have refused" text={count} />
            </tr>
          ))}
        </Table>
      )}
    </Section>
  );
}
